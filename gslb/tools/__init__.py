"""Tools beside the nodes: demo, drills, delegation, import, the GeoIP build."""
