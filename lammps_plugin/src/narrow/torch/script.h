// In place of torch's own header of this name, for which those of metatomic ask: without the
// declarations of all operators of torch, which take much of the time to compile torch.cpp.

#pragma once

#include <ATen/TensorOperators.h>
#include <ATen/ops/all.h>
#include <ATen/ops/equal.h>
#include <torch/csrc/autograd/custom_function.h>
#include <torch/csrc/jit/serialization/import.h>
#include <torch/custom_class.h>
#include <torch/library.h>

namespace torch {
using namespace at;
using std::nullopt;
using std::optional;
using Dtype = at::ScalarType;
}    // namespace torch
