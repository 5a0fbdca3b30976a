"""The modules of `feature-costs`. `scale-costs` shares the cluster."""
