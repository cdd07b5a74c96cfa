# Starts the API server, which stores into Latchkey. The argument is the address range of services.
services=$1

# One certificate is the CA's, the API server's, and that of every client.
cert=/shared/cluster.crt
key=/shared/cluster.key
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=system:masters/CN=admin \
  -addext subjectAltName=DNS:control -keyout $key -out $cert

latchkey server --data-dir=/var/lib/store --listen-client-urls=http://127.0.0.1:12379 \
  --listen-peer-urls=http://127.0.0.1:12380 &> /var/log/store.log &
latchkey health --endpoints=127.0.0.1:12379 --timeout=2m

kube-apiserver --etcd-servers=http://127.0.0.1:12379 --etcd-healthcheck-timeout=30s --etcd-readycheck-timeout=30s \
  --advertise-address="$(hostname -i)" --service-cluster-ip-range="$services" \
  --tls-cert-file=$cert --tls-private-key-file=$key --client-ca-file=$cert --anonymous-auth=false \
  --kubelet-client-certificate=$cert --kubelet-client-key=$key --kubelet-timeout=1m \
  --service-account-issuer=https://control:6443 --service-account-key-file=$cert \
  --service-account-signing-key-file=$key &> /var/log/kube-apiserver.log &
