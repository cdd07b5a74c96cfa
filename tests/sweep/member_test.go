package sweep_test

import (
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// inProcess is the backend of one member in virtual time, with connections in memory.
func inProcess(t *testing.T, f func(*testing.T, sweep.Cluster)) {
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, func(c *server.Config) {
			c.HeartbeatInterval = 200 * time.Millisecond
			c.Auth.BcryptCost = 4
		})
		f(t, member{cluster})
	})
}

type member struct {
	cluster *servertest.Cluster
}

func (m member) Config() client.Config {
	return client.Config{Endpoints: m.cluster.Endpoints(), Dialer: memnet.Dial}
}

func (m member) Replace(snapshot string) error {
	m.cluster.Kill(0)
	cfg := m.cluster.Config(0)
	cfg.DataDir += "-next"
	cfg.InitialClusterToken += "-next"
	if snapshot != "" {
		_, err := server.Restore(server.RestoreConfig{
			Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster,
			AdvertisePeerURLs: cfg.ListenPeerURLs, BumpRevision: -1,
		})
		if err != nil {
			return err
		}
	}
	m.cluster.Restart(0)
	return nil
}
