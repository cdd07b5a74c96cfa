package discovery_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/discovery/discoverygrpc"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// anyPicker uses any one ready connection.
type anyPicker struct{ conn balancer.SubConn }

func (anyPicker) Build(info base.PickerBuildInfo) balancer.Picker {
	for conn := range info.ReadySCs {
		return anyPicker{conn}
	}
	return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
}

func (p anyPicker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	return balancer.PickResult{SubConn: p.conn}, nil
}

func TestResolverServesBaseBalancers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		balancer.Register(base.NewBalancerBuilder("any", anyPicker{}, base.Config{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := servertest.One(t).Client()
		l := memnet.Listen(t)
		backend := grpc.NewServer()
		healthpb.RegisterHealthServer(backend, health.NewServer())
		go func() { _ = backend.Serve(l) }()
		defer backend.Stop()
		_, err := discovery.Register(ctx, c, discovery.Instance[int]{Service: "api", Addr: l.Addr().String()})
		require.NoError(t, err)

		conn, err := grpc.NewClient("latchkey:///api", grpc.WithResolvers(discoverygrpc.NewBuilder(c)), grpc.WithContextDialer(memnet.Dial),
			grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"any": {}}]}`), grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		defer func() { require.NoError(t, conn.Close()) }()
		_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		require.NoError(t, err)
	})
}
