// density/block.inl for each kind of processor.

#include "density/block.h"

#define QUORUM_FOR_PROCESSOR "density/processor.inl"
#include "common/processors.inl"

namespace quorum {

template <> BlockCode<float> code_for_this_processor<float>()
{
  return choose<BlockCode<float>>(
      {generic::single_precision::code, avx2::single_precision::code, avx512::single_precision::code});
}

template <> BlockCode<double> code_for_this_processor<double>()
{
  return choose<BlockCode<double>>(
      {generic::double_precision::code, avx2::double_precision::code, avx512::double_precision::code});
}

}    // namespace quorum
