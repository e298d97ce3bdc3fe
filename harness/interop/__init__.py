"""Import checkpoints from other projects: read their files, and find out the architecture of the encoder."""
