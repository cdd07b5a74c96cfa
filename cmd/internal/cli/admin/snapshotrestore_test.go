package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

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
