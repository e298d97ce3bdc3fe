# Precomputed output of harness/planning/cost_counter.py for the networks in the papers' tables, so that planning does not
# import torch. A test checks every entry. Other encoders and image sizes are counted on first use and cached in
# HARNESS_HOME/costs. `EncoderCost` and `DenseNetworkCost` in harness/specs/costs.py explain the numbers, which are per
# image and the same for batch norm and group norm.
encoders:
  resnet_tiny_x1:
    {parameters: 77392, features: 64, depth: 8, recomputed: 0.714,
     multiply_adds: {16: 781312, 32: 3125248, 64: 12500992},
     kept_bytes: {16: 43008, 32: 172032, 64: 688128},
     map_bytes: {16: 4096, 32: 16384, 64: 65536}}
  resnet_tiny_x2:
    {parameters: 307360, features: 128, depth: 8, recomputed: 0.741,
     multiply_adds: {16: 3069952, 32: 12279808},
     kept_bytes: {16: 82944, 32: 331776},
     map_bytes: {16: 8192, 32: 32768}}
  resnet_tiny_x3:
    {parameters: 689904, features: 192, depth: 8, recomputed: 0.750,
     multiply_adds: {16: 6865920, 32: 27463680},
     kept_bytes: {16: 122880, 32: 491520},
     map_bytes: {16: 12288, 32: 49152}}
  resnet_tiny_x4:
    {parameters: 1225024, features: 256, depth: 8, recomputed: 0.755,
     multiply_adds: {16: 12169216, 32: 48676864},
     kept_bytes: {16: 162816, 32: 651264},
     map_bytes: {16: 16384, 32: 65536}}
  resnet18_x1:
    {parameters: 11176512, features: 512, depth: 18, recomputed: 0.557,
     multiply_adds: {16: 15544320, 96: 333103104, 128: 592183296, 224: 1813561344},
     kept_bytes: {16: 126976, 96: 4073472, 128: 7241728, 224: 22177792},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet18_x2:
    {parameters: 44668032, features: 1024, depth: 18, recomputed: 0.550,
     multiply_adds: {96: 1289060352, 128: 2291662848, 224: 7018217472},
     kept_bytes: {96: 8036352, 128: 14286848, 224: 43753472},
     map_bytes: {96: 1179648, 128: 2097152, 224: 6422528}}
  resnet18_x3:
    {parameters: 100474560, features: 1536, depth: 18, recomputed: 0.548,
     multiply_adds: {96: 2867871744, 128: 5098438656, 224: 15613968384},
     kept_bytes: {96: 11999232, 128: 21331968, 224: 65329152},
     map_bytes: {96: 1769472, 128: 3145728, 224: 9633792}}
  resnet18_x4:
    {parameters: 178596096, features: 2048, depth: 18, recomputed: 0.547,
     multiply_adds: {96: 5069537280, 128: 9012510720, 224: 27600814080},
     kept_bytes: {96: 15962112, 128: 28377088, 224: 86904832},
     map_bytes: {96: 2359296, 128: 4194304, 224: 12845056}}
  resnet18_cifar_x1:
    {parameters: 11168832, features: 512, depth: 18, recomputed: 0.537,
     multiply_adds: {32: 555417600}, kept_bytes: {32: 4698112}, map_bytes: {32: 262144}}
  resnet18_cifar_x2:
    {parameters: 44652672, features: 1024, depth: 18, recomputed: 0.538,
     multiply_adds: {32: 2218131456}, kept_bytes: {32: 9383936}, map_bytes: {32: 524288}}
  resnet18_cifar_x3:
    {parameters: 100451520, features: 1536, depth: 18, recomputed: 0.538,
     multiply_adds: {32: 4988141568}, kept_bytes: {32: 14069760}, map_bytes: {32: 786432}}
  resnet18_cifar_x4:
    {parameters: 178565376, features: 2048, depth: 18, recomputed: 0.538,
     multiply_adds: {32: 8865447936}, kept_bytes: {32: 18755584}, map_bytes: {32: 1048576}}
  resnet34_x1:
    {parameters: 21284672, features: 512, depth: 34, recomputed: 0.461,
     multiply_adds: {16: 28520448, 96: 672841728, 128: 1196163072, 224: 3663249408},
     kept_bytes: {16: 184320, 96: 5916672, 128: 10518528, 224: 32212992},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet34_x2:
    {parameters: 85085824, features: 1024, depth: 34, recomputed: 0.456,
     multiply_adds: {224: 14416969728}, kept_bytes: {224: 63823872}, map_bytes: {224: 6422528}}
  resnet34_x3:
    {parameters: 191403456, features: 1536, depth: 34, recomputed: 0.454,
     multiply_adds: {224: 32261160960}, kept_bytes: {224: 95434752}, map_bytes: {224: 9633792}}
  resnet34_x4:
    {parameters: 340237568, features: 2048, depth: 34, recomputed: 0.453,
     multiply_adds: {224: 57195823104}, kept_bytes: {224: 127045632}, map_bytes: {224: 12845056}}
  resnet50_x1:
    {parameters: 23508032, features: 2048, depth: 50, recomputed: 0.421,
     multiply_adds: {16: 31666176, 96: 750698496, 128: 1334575104, 224: 4087136256},
     kept_bytes: {16: 496640, 96: 15777792, 128: 28049408, 224: 85901312},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet50_x2:
    {parameters: 93907072, features: 4096, depth: 50, recomputed: 0.422,
     multiply_adds: {224: 16112517120}, kept_bytes: {224: 171200512}, map_bytes: {224: 6422528}}
  resnet50_x3:
    {parameters: 211197120, features: 6144, depth: 50, recomputed: 0.423,
     multiply_adds: {224: 36076142592}, kept_bytes: {224: 256499712}, map_bytes: {224: 9633792}}
  resnet50_x4:
    {parameters: 375378176, features: 8192, depth: 50, recomputed: 0.423,
     multiply_adds: {224: 63978012672}, kept_bytes: {224: 341798912}, map_bytes: {224: 12845056}}
  resnet101_x1:
    {parameters: 42500160, features: 2048, depth: 101, recomputed: 0.392,
     multiply_adds: {16: 50606080, 96: 1432535040, 128: 2546728960, 224: 7799357440},
     kept_bytes: {16: 705536, 96: 23298048, 128: 41418752, 224: 126844928},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet101_x2:
    {parameters: 169771136, features: 4096, depth: 101, recomputed: 0.393,
     multiply_adds: {224: 30961401856}, kept_bytes: {224: 253087744}, map_bytes: {224: 6422528}}
  resnet101_x3:
    {parameters: 381812928, features: 6144, depth: 101, recomputed: 0.394,
     multiply_adds: {224: 69486133248}, kept_bytes: {224: 379330560}, map_bytes: {224: 9633792}}
  resnet101_x4:
    {parameters: 678625536, features: 8192, depth: 101, recomputed: 0.394,
     multiply_adds: {224: 123373551616}, kept_bytes: {224: 505573376}, map_bytes: {224: 12845056}}
  resnet152_x1:
    {parameters: 58143808, features: 2048, depth: 152, recomputed: 0.376,
     multiply_adds: {16: 69545984, 96: 2114371584, 128: 3758882816, 224: 11511578624},
     kept_bytes: {16: 963584, 96: 32587776, 128: 57933824, 224: 177422336},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet152_x2:
    {parameters: 232253568, features: 4096, depth: 152, recomputed: 0.376,
     multiply_adds: {224: 45810286592}, kept_bytes: {224: 354242560}, map_bytes: {224: 6422528}}
  resnet152_x3:
    {parameters: 522329280, features: 6144, depth: 152, recomputed: 0.376,
     multiply_adds: {224: 102896123904}, kept_bytes: {224: 531062784}, map_bytes: {224: 9633792}}
  resnet152_x4:
    {parameters: 928370944, features: 8192, depth: 152, recomputed: 0.377,
     multiply_adds: {224: 182769090560}, kept_bytes: {224: 707883008}, map_bytes: {224: 12845056}}
  resnet200_x1:
    {parameters: 62624832, features: 2048, depth: 200, recomputed: 0.363,
     multiply_adds: {16: 87371776, 96: 2756100096, 128: 4899733504, 224: 15005433856},
     kept_bytes: {16: 1356800, 96: 46743552, 128: 83099648, 224: 254492672},
     map_bytes: {16: 16384, 96: 589824, 128: 1048576, 224: 3211264}}
  resnet200_x2:
    {parameters: 250128512, features: 4096, depth: 200, recomputed: 0.363,
     multiply_adds: {224: 59785707520}, kept_bytes: {224: 508383232}, map_bytes: {224: 6422528}}
  resnet200_x3:
    {parameters: 562511040, features: 6144, depth: 200, recomputed: 0.363,
     multiply_adds: {224: 134340820992}, kept_bytes: {224: 762273792}, map_bytes: {224: 9633792}}
  resnet200_x4:
    {parameters: 999772416, features: 8192, depth: 200, recomputed: 0.363,
     multiply_adds: {224: 238670774272}, kept_bytes: {224: 1016164352}, map_bytes: {224: 12845056}}
scenes:
  segmentation:
    resnet_tiny_x1: {parameters: 821093, multiply_adds: {49x49: 140772784, 129x129: 908105904}}
    resnet18_x1: {parameters: 12952405, multiply_adds: {129x129: 1344956864, 193x193: 2842284480}}
    resnet18_cifar_x1: {parameters: 12944725, multiply_adds: {129x129: 18049489856}}
    resnet50_x1: {parameters: 28822869, multiply_adds: {513x513: 39872739776}}
  detection:
    resnet_tiny_x1: {parameters: 95940, multiply_adds: {42x56: 7746816, 240x320: 221337600}, region: 2816576}
    resnet18_x1: {parameters: 11839732, multiply_adds: {240x320: 2484715520, 300x400: 4037662720}, region: 411095552}
    resnet18_cifar_x1: {parameters: 11832052, multiply_adds: {240x320: 34513305600}, region: 411095552}
    resnet50_x1: {parameters: 33238260, multiply_adds: {768x1024: 80602988544}, region: 809453568}
  depth:
    resnet_tiny_x1: {parameters: 116763, multiply_adds: {64x64: 21839872, 114x152: 95561792}}
    resnet18_x1: {parameters: 13681521, multiply_adds: {114x152: 869835008}}
    resnet18_cifar_x1: {parameters: 13673841, multiply_adds: {114x152: 12146127872}}
    resnet50_x1: {parameters: 63563009, multiply_adds: {228x304: 17542841344}}
photographs:   # ImageNet as stored by `harness prepare`, -Npx with `--longest-side N`; measured as in docs/benchmarks.md
  imagenet:       {image_bytes: 113100, images_s_a_core: 660}
  imagenet100:    {image_bytes: 113100, images_s_a_core: 660}   # assumed to match the full ImageNet
  imagenet-500px: {image_bytes: 108600, images_s_a_core: 680}
  imagenet-400px: {image_bytes: 66400, images_s_a_core: 980}
  imagenet-256px: {image_bytes: 30100, images_s_a_core: 1700}
image_bytes:   # ASSUMED: roughly the size of the download divided by the number of images; other datasets count as ImageNet
  aircraft: 275000
  birdsnap: 1585000
  caltech101: 15000
  flowers: 42000
  food101: 50000
  imagenette: 7600
  places365_small: 14000
  sun397: 360000
