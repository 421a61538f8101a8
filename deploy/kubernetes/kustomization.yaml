# kubectl apply -f deploy/kubernetes/namespace.yaml
# kubectl -n gslb create secret generic gslb --from-literal=cluster-key="$(openssl rand -hex 32)" \
#   --from-literal=redis-password="$(openssl rand -hex 32)"      # the cluster key is the same in all clusters
# kubectl apply -k deploy/kubernetes
# Two edges and one region, eu-west, in this cluster; other regions are other clusters with the same config/ folder.
# First put your own addresses, zones and image into config/ and here.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: gslb
resources: [namespace.yaml, edge.yaml, region.yaml, redis.yaml]
images:
  - {name: gslb, newName: gslb, newTag: "0.3.0"}
configMapGenerator:
  - name: gslb-config
    files: [config/gslb.yaml, config/eu-west.yaml, config/us-east.yaml]
# No hash suffix, so that a change updates the mounted files. Apply it with `gslb reload` or a rollout.
generatorOptions: {disableNameSuffixHash: true}
