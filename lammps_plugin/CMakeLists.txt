# pair_style quorum for a LAMMPS of your own, built with PKG_PLUGIN (and shared libraries or exported
# symbols):
#
#   cmake -S lammps_plugin -B build -D LAMMPS_SOURCE_DIR=/path/to/lammps
#   cmake --build build
#   export LAMMPS_PLUGIN_PATH=$PWD/build
#
# torch, metatensor and metatomic are those of a Python (Python_EXECUTABLE), which needs
# torch, metatensor-torch and metatomic-torch. `quorum lammps build` does the same without CMake.

cmake_minimum_required(VERSION 3.18)
project(quorum_lammps LANGUAGES CXX)

set(LAMMPS_SOURCE_DIR "" CACHE PATH "LAMMPS source tree: the folder that has src/lammps.h")
option(LAMMPS_BIGBIG "LAMMPS was built with LAMMPS_SIZES=BIGBIG" OFF)
set(MPI_INCLUDE_DIR "" CACHE PATH "folder of mpi.h; by default that of the MPI which CMake finds")

if(NOT EXISTS "${LAMMPS_SOURCE_DIR}/src/lammps.h")
  message(FATAL_ERROR "LAMMPS_SOURCE_DIR: no src/lammps.h in '${LAMMPS_SOURCE_DIR}'; give the "
                      "source tree of the LAMMPS that will load the plugin")
endif()
foreach(name VERSION UPDATE)    # there is no update in the first release of a date
  file(STRINGS "${LAMMPS_SOURCE_DIR}/src/version.h" line REGEX "define LAMMPS_${name}")
  string(REGEX REPLACE ".*\"(.*)\".*" "\\1" ${name} "${line}")
endforeach()
set(sizes LAMMPS_$<IF:$<BOOL:${LAMMPS_BIGBIG}>,BIGBIG,SMALLBIG>)
message(STATUS "LAMMPS ${VERSION} ${UPDATE}")

if(NOT MPI_INCLUDE_DIR)
  find_package(MPI REQUIRED COMPONENTS CXX)
  set(MPI_INCLUDE_DIR ${MPI_CXX_INCLUDE_DIRS})
endif()

# where the Python packages keep their headers and libraries
find_package(Python 3.11 REQUIRED COMPONENTS Interpreter)
execute_process(
  COMMAND ${Python_EXECUTABLE} -c "\
import importlib.metadata as m, importlib.util as u\n\
minor = '.'.join(m.version('torch').split('.')[:2])\n\
at = lambda name: list(u.find_spec(name).submodule_search_locations)[0]\n\
print(at('torch'), at('metatomic') + '/torch/torch-' + minor,\n\
      at('metatensor_torch') + '/torch-' + minor, at('metatensor'), sep=';', end='')"
  OUTPUT_VARIABLE packages RESULT_VARIABLE failed)
if(failed)
  message(FATAL_ERROR "${Python_EXECUTABLE} lacks torch, metatomic-torch or metatensor-torch; "
                      "give another with -D Python_EXECUTABLE=...")
endif()

# `lmp -help` says its C++ standard: with C++20, LAMMPS's functions have other names
if(NOT CMAKE_CXX_STANDARD GREATER 17)
  set(CMAKE_CXX_STANDARD 17)
endif()
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE Release)
endif()

add_library(quorumplugin MODULE src/plugin.cpp)
target_include_directories(quorumplugin PRIVATE "${LAMMPS_SOURCE_DIR}/src")
target_compile_definitions(quorumplugin PRIVATE ${sizes}
  "QUORUM_LAMMPS_VERSION=\"${VERSION}\"" "QUORUM_LAMMPS_UPDATE=\"${UPDATE}\""
  "QUORUM_DATA_FOLDER=\"${CMAKE_CURRENT_SOURCE_DIR}/../driver/quorum_md/data\""
  "QUORUM_PYTHON=\"${Python_EXECUTABLE}\"")
target_link_libraries(quorumplugin PRIVATE ${CMAKE_DL_LIBS})
# LAMMPS loads what ends in plugin.so
set_target_properties(quorumplugin PROPERTIES PREFIX "" SUFFIX ".so")

add_library(quorum_pair MODULE src/pair.cpp src/order.cpp)
target_include_directories(quorum_pair PRIVATE src "${LAMMPS_SOURCE_DIR}/src" ${MPI_INCLUDE_DIR})
target_compile_definitions(quorum_pair PRIVATE ${sizes} OMPI_SKIP_MPICXX MPICH_SKIP_MPICXX)
target_link_libraries(quorum_pair PRIVATE ${CMAKE_DL_LIBS})
set_target_properties(quorum_pair PROPERTIES PREFIX "lib" SUFFIX ".so")

add_library(quorum_torch MODULE src/torch.cpp src/density.cpp)
set_target_properties(quorum_torch PROPERTIES PREFIX "lib" SUFFIX ".so" SKIP_BUILD_RPATH ON)
list(GET packages 0 torch)
if(NOT EXISTS ${torch}/include/ATen)    # conda's torch has its headers in the environment
  get_filename_component(torch ${torch}/../../../.. ABSOLUTE)
  list(APPEND packages ${torch})
endif()
list(GET packages 1 metatomic)
string(REGEX REPLACE ".*torch-" "" torch_version "${metatomic}")
if(torch_version VERSION_GREATER_EQUAL 2.14)
  target_compile_features(quorum_torch PRIVATE cxx_std_20)
endif()
target_include_directories(quorum_torch PRIVATE src ${torch}/include/torch/csrc/api/include)
foreach(folder IN LISTS packages)
  target_include_directories(quorum_torch SYSTEM PRIVATE ${folder}/include)
  target_link_directories(quorum_torch PRIVATE ${folder}/lib)
  # old dtags hold for the libraries of libraries too
  target_link_options(quorum_torch PRIVATE "-Wl,-rpath,${folder}/lib")
endforeach()
target_link_options(quorum_torch PRIVATE "-Wl,--disable-new-dtags,--no-as-needed")
target_link_libraries(quorum_torch PRIVATE metatomic_torch metatensor_torch metatensor
  torch torch_cpu c10 pthread ${CMAKE_DL_LIBS})
