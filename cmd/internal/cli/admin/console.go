package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/httpguard"
)

const (
	defaultConsoleAddress  = "127.0.0.1:2390"
	allowAnonymousVariable = "LATCHKEY_CONSOLE_ALLOW_ANONYMOUS"
)

// consoleFlags say where a console listens, and who may use it there.
type consoleFlags struct {
	listen         string
	allowAnonymous bool
}

func (flags *consoleFlags) addTo(f *pflag.FlagSet, listenUsage string) {
	f.StringVar(&flags.listen, "listen", defaultConsoleAddress, listenUsage)
	f.BoolVar(&flags.allowAnonymous, "allow-anonymous", false, "serve other machines without a login (or "+allowAnonymousVariable+")")
}

// resolveConsole returns the address of --listen, and whether visitors there must log in.
func (a *app) resolveConsole(flags consoleFlags, f *pflag.FlagSet) (_ listenAddress, requireLogin bool, err error) {
	address, ok := resolveListen(strings.TrimSpace(flags.listen))
	if !ok {
		return address, false, cmdutil.UsageErrorf("--listen %q must be HOST:PORT", flags.listen)
	}
	anonymous := flags.allowAnonymous
	value := cmdutil.CleanValue(a.Getenv(allowAnonymousVariable))
	if value != "" && !f.Changed("allow-anonymous") {
		anonymous, err = strconv.ParseBool(value)
		if err != nil {
			return address, false, cmdutil.UsageErrorf("%s %q must be true or false", allowAnonymousVariable, value)
		}
	}
	return address, address.public() && !anonymous, nil
}

// noLoginError refuses a public address for a cluster without users.
func (flags consoleFlags) noLoginError(remedy string) error {
	return cmdutil.UsageErrorf("--listen %q is open to other machines, so it needs a login, but the cluster has authentication disabled: "+
		"%s, or pass --allow-anonymous (or %s=true) if something else guards the port", flags.listen, remedy, allowAnonymousVariable)
}

func newConsoleCommand(a *app) *cobra.Command {
	var flags consoleFlags
	var conf console.Config
	c := &cobra.Command{
		Use:   "console",
		Short: "serve the web console and the cluster's /metrics",
		Long: `Serve the web console until interrupted: members, queues, topics, locks, elections, barriers, services and keys.
/metrics has the figures of queues, topics and locks for Prometheus.
A member outside --endpoints is asked for its status at the client URLs that it advertises.

If the cluster has authentication enabled, every visitor logs in as one of its users. Otherwise everyone who can connect
can change everything, unless --read-only is given. So only this machine can connect unless --listen says otherwise, and
any other address needs authentication, or --allow-anonymous if something else guards the port.
The console speaks plain HTTP: put a proxy with TLS in front of it before passwords cross a network.`,
		Example: `  latchkey console
  latchkey console --endpoints=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
  latchkey console --listen=:2390 --allow-host=console.example.com --read-only`,
		Args: cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			address, requireLogin, err := a.resolveConsole(flags, c.Flags())
			if err != nil {
				return err
			}
			if requireLogin && a.authDisabled(c.Context()) {
				return flags.noLoginError("run latchkey auth enable")
			}
			conf.RequireLogin = requireLogin
			socket, err := listenConsole(address.String())
			if err != nil {
				return err
			}
			return a.serveConsole(c.Context(), socket, conf)
		},
	}
	f := c.Flags()
	flags.addTo(f, "where to serve, `HOST:PORT`")
	f.BoolVar(&conf.ReadOnly, "read-only", false, "refuse all changes")
	cmdutil.ListVar(f, &conf.Hosts, "allow-host", nil, "further host `NAMES` that browsers use for the console, such as a proxy's")
	cmdutil.ListVar(f, &conf.LockMetrics, "lock-metrics", nil, "give the locks with these `PREFIXES` their own series at /metrics")
	return a.AddGlobals(c)
}

// authDisabled reports whether the cluster is known to have authentication disabled. A console must also start during an
// outage; console.Config.RequireLogin then refuses the visitors once that is known.
func (a *app) authDisabled(ctx context.Context) bool {
	c, err := a.ConnectAs(client.Config{})
	if err != nil {
		return false // serveConsole reports it
	}
	defer func() { _ = c.Close() }()
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	status, err := c.AuthStatus(ctx)
	return err == nil && !status.Enabled
}

func listenConsole(address string) (net.Listener, error) {
	socket, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w: --listen chooses another address", err)
	}
	return socket, nil
}

// serveConsole serves on socket until ctx ends, and closes it.
func (a *app) serveConsole(ctx context.Context, socket net.Listener, conf console.Config) error {
	log := slog.New(slog.NewTextHandler(a.ErrOut, nil))
	c, err := a.ConnectAs(client.Config{Logger: log})
	if err != nil {
		return errors.Join(err, socket.Close())
	}
	conf.Login = func(user, password string) (*client.Client, error) {
		visitor := *a.App
		visitor.Login = cmdutil.Login{User: user, Password: password}
		return visitor.ConnectAs(client.Config{})
	}
	address, _ := socket.Addr().(*net.TCPAddr)
	if !address.IP.IsLoopback() {
		conf.Hosts = append(conf.Hosts, localHosts()...)
		log.Warn("other machines can reach the console over plain HTTP", "address", address, "read_only", conf.ReadOnly,
			"requires_login", conf.RequireLogin)
	}
	ui := console.New(c, conf)
	web := &http.Server{Handler: ui, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, ErrorLog: httpguard.ErrorLog(log, slog.LevelWarn)}
	stop := context.AfterFunc(ctx, func() { _ = web.Close() })
	defer stop()
	if address.IP.IsUnspecified() {
		address = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: address.Port}
	}
	fmt.Fprintf(a.Out, "Console: http://%s/\n", address)
	if err = web.Serve(socket); errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	ui.Close()
	return errors.Join(err, c.Close())
}

// localHosts returns the name and the addresses of this machine, as far as they are known.
func localHosts() []string {
	name, _ := os.Hostname()
	hosts := []string{name}
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		if network, ok := address.(*net.IPNet); ok {
			hosts = append(hosts, network.IP.String())
		}
	}
	return hosts
}
