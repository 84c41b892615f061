# kubectl apply -k deploy/kubernetes; before and after it come the steps of README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - protection.yaml
configMapGenerator:
  # Its name changes with its text, so that a pod keeps its own until it is replaced.
  - name: quorate
    files: [quorate.toml]
# Where the image is: newName: registry.example/quorate
images:
  - name: quorate
    newTag: "2.0.0"
