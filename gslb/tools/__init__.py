"""Tools beside the nodes: demo, drills, delegation, import."""
