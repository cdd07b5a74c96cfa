package server

import (
	"context"
	"fmt"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Auth implements rpc.AuthBackend.
func (s *server) Auth() *state.Auth { return s.store.Auth() }

// AuthChanged implements rpc.AuthBackend.
func (s *server) AuthChanged() <-chan struct{} { return s.store.AuthChanged() }

// Confirm implements rpc.AuthBackend.
func (s *server) Confirm(ctx context.Context) error { return s.node.Confirm(ctx) }

// NextLeased implements state.Leases.
func (s *server) NextLeased(id int64, from string) (string, bool) {
	return s.store.LeasedKeys().NextLeased(id, from)
}

// ScanLeases implements state.Leases.
func (s *server) ScanLeases(fn func(key string) bool) {
	s.store.LeasedKeys().ScanLeases(fn)
}

// confirmedIdentity returns the cluster's identity, or zero while this member is not sure of it.
func (s *server) confirmedIdentity() uint64 {
	if r := s.dir.Guard.Record(); r.Confirmed() {
		return uint64(r.ID)
	}
	return 0
}

// assembleAuth creates the token store and the permission guard.
func (s *server) assembleAuth() error {
	var err error
	s.api.tokens, err = auth.NewTokens(auth.Config{
		Spec: s.cfg.Auth.Token, ClusterID: s.identity.ClusterID, TTL: s.cfg.Auth.TokenTTL, Logger: s.log,
		Incarnation: s.confirmedIdentity,
	})
	if err != nil {
		return err
	}
	name := commonName
	if !s.cfg.ClientTLS.ClientCertAuth {
		name = func(context.Context) string { return "" }
	}
	limits := rpc.Limits{RequestBytes: s.cfg.MaxRequestBytes, TxnOps: s.cfg.MaxTxnOps}
	s.api.guard = rpc.NewGuard(s, s.api.tokens, limits, name, s.log)
	return nil
}

// commonName returns the common name of the client's verified certificate. A call of the JSON gateway has none.
func commonName(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(metadata.ValueFromIncomingContext(ctx, "grpcgateway-accept")) > 0 {
		return ""
	}
	for _, chain := range info.State.VerifiedChains {
		if len(chain) > 0 {
			return chain[0].Subject.CommonName
		}
	}
	return ""
}

func (a Auth) validate() error {
	switch {
	case a.TokenTTL < 0:
		return fmt.Errorf("auth-token-ttl %s is negative", a.TokenTTL)
	case a.BcryptCost < auth.CostMin || a.BcryptCost > auth.CostMax:
		return fmt.Errorf("bcrypt-cost %d is not between %d and %d", a.BcryptCost, auth.CostMin, auth.CostMax)
	}
	return nil
}
