package admin

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/demo"
	"github.com/latchkey-go/latchkey/console"
)

func newDemoCommand(a *app) *cobra.Command {
	var flags consoleFlags
	c := &cobra.Command{
		Use:   "demo",
		Short: "run a cluster, a small fleet and the console, to look around",
		Long: `Start three members in a temporary directory, a small fleet that uses most recipes, and the web console, and print
its URL. Break locks and purge queues as you like: the fleet recovers. Ctrl-C stops it and removes the directory.`,
		Example: `  latchkey demo
  latchkey demo --listen=127.0.0.1:8080`,
		Args: cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			address, requireLogin, err := a.resolveConsole(flags, c.Flags())
			if err != nil {
				return err
			}
			if requireLogin {
				return flags.noLoginError("listen on 127.0.0.1")
			}
			socket, err := listenConsole(address.String())
			if err != nil && !c.Flags().Changed("listen") {
				socket, err = listenConsole("127.0.0.1:0")
			}
			if err != nil {
				return err
			}
			d, err := demo.Start(c.Context())
			if err != nil {
				return errors.Join(err, socket.Close())
			}
			a.UsePlain(d.Endpoints)
			fmt.Fprintf(a.Out, "The demo is running; Ctrl-C stops it. For the other commands:\n  export LATCHKEY_ENDPOINTS=%s\n", strings.Join(d.Endpoints, ","))
			return errors.Join(a.serveConsole(c.Context(), socket, console.Config{}), d.Stop())
		},
	}
	flags.addTo(c.Flags(), "where to serve the console, `HOST:PORT`; a free port if the default is taken")
	return c
}
