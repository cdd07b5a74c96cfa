// Service is a complete service to copy from: a shop that takes orders. Run any number of instances.
//
//	PUT /orders/{id} ──► queue "payments" ──► worker ──► topic "paid" ──► group "shipping"
//	                     the leader deletes old orders on a schedule
//
// Each step commits with the order's new status, so an order is never lost between two steps. To try it:
//
//	latchkey server &
//	SHOP_API_TOKEN=secret go run ./examples/service &
//	curl -X PUT -H 'Authorization: Bearer secret' -d '{"item":"tea","cents":450}' localhost:8080/orders/1
//	curl -H 'Authorization: Bearer secret' localhost:8080/orders/1
//
// The second port, 8081, is for operators: /metrics, /healthz for liveness, /readyz for readiness, /leader, and the
// console at /console/.
//
// To copy it, put this directory into a module of your own and run "go mod tidy". Its tests work there too:
// "go test -tags=integration".
//
// In production, give -ca, -user and SHOP_PASSWORD for the cluster, and -tls-cert and -tls-key for both ports. The user
// needs readwrite on the prefix "shop/". Traces go to OTEL_EXPORTER_OTLP_ENDPOINT if that is set.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	slog.SetDefault(log) // for what net/http reports, such as failed TLS handshakes
	conf, err := configure(os.Args[1:], os.Getenv, log)
	if err == nil {
		err = runTraced(ctx, conf)
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		log.Error("the service has failed", "error", err)
		os.Exit(1)
	}
}

// config is everything that an instance gets from outside.
type config struct {
	cluster      client.Config
	api, admin   net.Listener
	apiToken     string
	consoleHosts []string
	keep         time.Duration // how long a shipped order is kept
	cleanEvery   time.Duration
	log          *slog.Logger
	// charge stands for a payment provider. It may be called twice for an order, and must use id as its idempotency key.
	charge func(ctx context.Context, id string, cents int) error
}

// configure reads the flags, takes the secrets from the environment, and opens both ports.
func configure(args []string, getenv func(string) string, log *slog.Logger) (config, error) {
	conf := config{
		cluster:  client.Config{Namespace: "shop/", Password: getenv("SHOP_PASSWORD"), Logger: log},
		apiToken: strings.TrimSpace(getenv("SHOP_API_TOKEN")), // a secret often ends in a newline, which no header can hold
		log:      log,
		charge: func(ctx context.Context, id string, cents int) error {
			log.InfoContext(ctx, "charged", "order", id, "cents", cents)
			return nil
		},
	}
	f := flag.NewFlagSet("service", flag.ContinueOnError)
	endpoints := f.String("endpoints", "127.0.0.1:2379", "the cluster's members, separated by commas")
	ca := f.String("ca", "", "PEM file of the authority that has signed the members' certificates")
	f.StringVar(&conf.cluster.Username, "user", "", "user of the cluster; the password is in SHOP_PASSWORD")
	api := f.String("listen", "127.0.0.1:8080", "address of the API")
	admin := f.String("admin-listen", "127.0.0.1:8081", "address of metrics, health checks and the console")
	cert := f.String("tls-cert", "", "PEM certificate for both addresses")
	key := f.String("tls-key", "", "its key")
	hosts := f.String("console-hosts", "", "names under which other machines may log in to the console, separated by commas")
	f.DurationVar(&conf.keep, "keep", 24*time.Hour, "how long a shipped order is kept")
	f.DurationVar(&conf.cleanEvery, "clean-every", time.Minute, "how often the leader deletes old orders")
	err := f.Parse(args)
	switch {
	case err != nil:
		return conf, err
	case conf.apiToken == "":
		return conf, errors.New("SHOP_API_TOKEN must be set to the token that callers of the API send")
	case conf.cleanEvery <= 0 || conf.keep < 0:
		return conf, fmt.Errorf("-clean-every is %v and -keep is %v; the first must be positive, the second not negative", conf.cleanEvery, conf.keep)
	}
	conf.cluster.Endpoints = []string{*endpoints}
	conf.consoleHosts = strings.Fields(strings.ReplaceAll(*hosts, ",", " "))
	if *ca != "" {
		if conf.cluster.TLS, err = (client.TLSFiles{CA: *ca}).Load(); err != nil {
			return conf, err
		}
	}
	if conf.api, err = listen(*api, *cert, *key); err != nil {
		return conf, err
	}
	if conf.admin, err = listen(*admin, *cert, *key); err != nil {
		return conf, errors.Join(err, conf.api.Close())
	}
	return conf, nil
}

// listen opens a port, with TLS if there is a certificate.
func listen(addr, cert, key string) (net.Listener, error) {
	if cert == "" && key == "" {
		return net.Listen("tcp", addr)
	}
	pair, err := loadPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("load -tls-cert %q and -tls-key %q: %w", cert, key, err)
	}
	return tls.Listen("tcp", addr, &tls.Config{Certificates: []tls.Certificate{*pair}, NextProtos: []string{"h2", "http/1.1"}})
}

// loadPair is tls.LoadX509KeyPair by the rules of client.TLSFiles, which accepts files from Windows and warns about
// damaged blocks.
func loadPair(cert, key string) (*tls.Certificate, error) {
	conf, err := client.TLSFiles{Cert: cert, Key: key}.Load()
	if err != nil {
		return nil, err
	}
	return conf.GetClientCertificate(&tls.CertificateRequestInfo{})
}
