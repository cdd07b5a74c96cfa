package server

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/tlsfiles"
	"github.com/latchkey-go/latchkey/server/internal/cluster"
)

// Discovery lets the members of a new cluster find each other through another
// cluster, of Latchkey or etcd, instead of by InitialCluster. It applies only
// to a member without data. Its zero value is no discovery.
type Discovery struct {
	// Token names the new cluster. Write its size, as a decimal, to
	// /_etcd/registry/<Token>/_config/size first. The token replaces
	// InitialClusterToken, and must not be used for two clusters.
	Token string
	// Endpoints are client addresses of the other cluster.
	Endpoints []string
	// DialTimeout limits one attempt to connect, and RequestTimeout one request;
	// failures are retried until the context of Start ends. Defaults 2s and 5s.
	DialTimeout, RequestTimeout time.Duration
	// KeepAliveTime and KeepAliveTimeout are when a silent connection is pinged,
	// and when it counts as lost then. Default: the client's own.
	KeepAliveTime, KeepAliveTimeout time.Duration
	// UseTLS is for endpoints without a scheme; TLS has the files for these, and
	// for those that begin with https. Its CA or Cert implies UseTLS.
	UseTLS bool
	TLS    client.TLSFiles
	// Username and Password are for a cluster with authentication.
	Username, Password string
}

func (d Discovery) wanted() bool { return len(d.Endpoints) > 0 }

// validate uses etcd's error texts.
func (d Discovery) validate() error {
	if (d.Token != "") != d.wanted() {
		return errors.New("both --discovery-token and --discovery-endpoints must be set")
	}
	if slices.ContainsFunc(d.Endpoints, func(e string) bool { return strings.TrimSpace(e) == "" }) {
		return errors.New("--discovery-endpoints must not contain empty endpoints")
	}
	if d.Username != "" && d.Password == "" {
		return errors.New("--discovery-user needs a password, after a colon or by --discovery-password")
	}
	if !utf8.ValidString(d.Password) {
		return fmt.Errorf("--discovery-password: %w", charset.ErrInvalid)
	}
	return nil
}

// client returns a client of the service.
func (d Discovery) client(log *slog.Logger) (*client.Client, error) {
	cfg := client.Config{
		Endpoints: d.Endpoints, Username: d.Username, Password: d.Password, Logger: log,
		DialTimeout: cmp.Or(d.DialTimeout, discoveryDialTimeout), RequestTimeout: cmp.Or(d.RequestTimeout, discoveryRequestTimeout),
	}
	if d.KeepAliveTime > 0 {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: d.KeepAliveTime, Timeout: d.KeepAliveTimeout,
		}))
	}
	if d.UseTLS || d.TLS != (client.TLSFiles{}) {
		var err error
		if cfg.TLS, err = tlsfiles.Client(d.TLS).Load(log); err != nil {
			return nil, err
		}
	}
	return client.New(cfg)
}

// DNS lets the members of a new cluster find each other, or a joining member find
// the existing ones, by SRV records instead of by InitialCluster. It applies only to a
// member without data. Its zero value is no lookup.
type DNS struct {
	// Domain is where the records are: those of the service "etcd-server-ssl" are
	// members that are reached by https, those of "etcd-server" the ones by http.
	// The two sets are combined, and all records must exist before the first member starts.
	Domain string
	// Service, if not empty, makes the services "etcd-server-ssl-<Service>" and
	// "etcd-server-<Service>".
	Service string
}

func (d DNS) wanted() bool { return d.Domain != "" }

// Defaults of Discovery, as in etcd.
const (
	discoveryDialTimeout    = 2 * time.Second
	discoveryRequestTimeout = 5 * time.Second
)

func (d DNS) records() cluster.DNS { return cluster.DNS{Domain: d.Domain, Service: d.Service} }
