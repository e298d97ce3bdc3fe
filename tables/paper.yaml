# The sections of `make paper`, in the order of the papers. Tables and figures that no section names follow in a last one.
sections:
  - title: Linear evaluation
    text: A linear classifier is trained on the representation of a frozen encoder.
    tables: [1a, 1b]
    figures: ["1"]
  - title: Semi-supervised training
    text: The whole encoder is fine-tuned on a part of the labels.
    tables: [2a, 2b]
  - title: Transfer
    text: The encoder is evaluated on other datasets, and in detection, segmentation and depth estimation.
    tables: ["3", 4a, 4b]
  - title: Ablations
    text: These experiments change one part of BYOL at a time, to find out what it depends on.
    tables: [5a, 5b]
    figures: [3a, 3b, collapse]
  - title: Further evaluations
    text: The paper's appendix details the protocol, and adds other networks, amounts of labels and datasets.
    tables: ["6", "7", "8", fractions, fractions_encoders, "9", "10", "11", "12", detection, "13"]
    figures: ["4", "5", "6"]
  - title: Further ablations
    text: The paper's appendix varies the settings of the pretraining in more detail.
    tables: [14a, 14b, 15a, 15b, "16", "17", "18", "19", simclr_steps, "20", "21", "22", extras]
    figures: ["7"]
  - title: BYOL and RAFT
    text: These experiments of the RAFT paper split BYOL's loss into an alignment and a cross-model term.
    tables: [raft1, raft3, raft_supervised]
    figures: [raft3, raft4, raft5]

# What the report calls each dataset, and the works in references.bib that it cites for it.
datasets:
  imagenet: {title: ImageNet, works: [russakovsky2015]}
  imagenette: {title: Imagenette, works: [howard2019, russakovsky2015]}
  digits: {title: scikit-learn's handwritten digits, works: [alpaydin1998]}
  food101: {title: Food-101, works: [bossard2014]}
  cifar10: {title: CIFAR-10, works: [krizhevsky2009]}
  cifar100: {title: CIFAR-100, works: [krizhevsky2009]}
  birdsnap: {title: Birdsnap, works: [berg2014]}
  sun397: {title: SUN397, works: [xiao2010]}
  cars: {title: Stanford Cars, works: [krause2013]}
  aircraft: {title: FGVC Aircraft, works: [maji2013]}
  voc2007: {title: PASCAL VOC 2007, works: [everingham2010]}
  voc2012: {title: PASCAL VOC 2012, works: [everingham2010, hariharan2011]}
  dtd: {title: Describable Textures, works: [cimpoi2014]}
  pets: {title: Oxford-IIIT Pets, works: [parkhi2012]}
  caltech101: {title: Caltech-101, works: [feifei2004]}
  places365: {title: Places365, works: [zhou2018]}
  flowers: {title: Oxford Flowers, works: [nilsback2008]}
  nyu-depth: {title: NYU Depth v2, works: [silberman2012]}
