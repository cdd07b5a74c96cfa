apiVersion: v1
kind: Config
current-context: test
contexts:
  - name: test
    context: {cluster: test, user: admin}
clusters:
  - name: test
    cluster: {server: "https://control:6443", certificate-authority: /shared/cluster.crt}
users:
  - name: admin
    user: {client-certificate: /shared/cluster.crt, client-key: /shared/cluster.key}
