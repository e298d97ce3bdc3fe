// FFCV includes this header. OpenCV's own version of it includes every module.
#include <opencv2/imgproc.hpp>
