package daemon

import (
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

// restoreFlags are the settings of a member that concern a restore. A mistake in another one does not prevent it.
var restoreFlags = []string{
	"name", "data-dir", "listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster", "initial-cluster-token",
	"discovery-srv", "discovery-token", "quota-backend-bytes", "history-bytes", "force-new-cluster",
}

// RestoreSettings returns the member's name, directory, peers and limits as `latchkey server` reads them from the
// environment, or from the configuration file that configFile or the environment names.
func RestoreSettings(configFile string, environ []string) (server.Config, error) {
	var args []string
	if configFile != "" {
		args = []string{"--config-file=" + configFile}
	}
	given, _, err := gather(args, environ) // the member logs the warnings at its start
	if err != nil {
		return server.Config{}, err
	}
	var o Options
	for _, name := range restoreFlags {
		s, ok := given[name]
		if !ok {
			continue
		}
		f, _ := findFlag(name)
		if err := f.apply(&o, s); err != nil {
			return server.Config{}, cmdutil.UsageErrorf("%s %q: %w", s.source, s.value, err)
		}
	}
	o.tolerate()
	return o.Config, nil
}
