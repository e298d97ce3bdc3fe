# The baseline of Chen and He's Section 4: a ResNet-50, 100 epochs. Heads, views, optimizer and probe come with the method.
extends: byol_r50_300ep
schedule: {epochs: 100}
