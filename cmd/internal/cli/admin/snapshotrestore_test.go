package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/daemon"
	"github.com/latchkey-go/latchkey/server"
)

func TestRestoreUnderAnotherNameIgnoresTheMembersSettings(t *testing.T) {
	t.Parallel()
	settings := server.Config{Name: "a", DataDir: "a", InitialCluster: "a=http://a:2380,b=http://b:2380"}
	for name, want := range map[string]string{"b": settings.InitialCluster, "scratch": ""} {
		r := restoreOptions{RestoreConfig: server.RestoreConfig{Name: name}}
		require.NoError(t, r.complete(settings))
		require.Equal(t, server.RestoreConfig{Name: name, InitialCluster: want}, r.RestoreConfig)
	}
}

func TestRestoreOfSeveralMembersRefusesALeftoverForce(t *testing.T) {
	t.Parallel()
	complete := func(force, members string) error {
		settings, err := daemon.RestoreSettings("", []string{"ETCD_NAME=a", "LATCHKEY_FORCE_NEW_CLUSTER=" + force, "ETCD_INITIAL_CLUSTER=" + members})
		require.NoError(t, err)
		return new(restoreOptions).complete(settings)
	}
	require.ErrorContains(t, complete("true", "a=http://a:2380,b=http://b:2380"), "remove it from the settings")
	require.NoError(t, complete("false", "a=http://a:2380,b=http://b:2380"))
	require.NoError(t, complete("true", "a=http://a:2380,a=http://a:2381"))
}
