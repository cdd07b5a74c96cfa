package cmdutil

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// App is one run of the program: its streams, and what the flags that all
// client commands share were set to.
type App struct {
	In      io.Reader
	Out     io.Writer
	ErrOut  io.Writer
	Environ []string // "NAME=value"
	// Dial, if set, replaces the network for connections to members and to a worker's URL.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// NoSignals leaves the signals of the process alone, and Signals nil. A run in virtual time cannot receive any.
	NoSignals bool
	// FileLog gets the warnings about TLS files. All clients of a run share it, so that none repeats one. OpenNotes sets it.
	FileLog *slog.Logger

	Signals   *Signals
	Interrupt <-chan struct{} // closed by a signal
	notes     *Log            // writes to ErrOut; nil before OpenNotes
	relay     *Relay          // writes to Out; nil before Relay
	inTaken   bool            // Stdin was called

	Endpoints []string
	namespace string
	Output    string
	Timeout   time.Duration
	security  security
	Login     Login

	// TimeoutSet says that Timeout is the user's. Only then does it limit work that grows with the store.
	TimeoutSet bool
}

// The defaults of --endpoints and --timeout.
const (
	DefaultEndpoint = "127.0.0.1:2379"
	defaultTimeout  = 5 * time.Second
)

// Outputs are what --output takes.
var Outputs = []string{"simple", "table", "json"}

// AddGlobals gives a client command the flags that all of them share.
func (a *App) AddGlobals(c *cobra.Command) *cobra.Command {
	f := c.Flags()
	ListVar(f, &a.Endpoints, "endpoints", a.defaultEndpoints(), "members, HOST:PORT,... (or LATCHKEY_ENDPOINTS, ETCDCTL_ENDPOINTS)")
	f.StringVar(&a.namespace, "namespace", CleanValue(a.Getenv("LATCHKEY_NAMESPACE")), "put this `PREFIX` before every key and name (or LATCHKEY_NAMESPACE)")
	a.AddOutput(c)
	f.DurationVar(&a.Timeout, "timeout", 0, "how long to wait for a response (or --command-timeout) (default 5s; none for work on the whole store)")
	for _, name := range []string{"dial-timeout", "keepalive-time", "keepalive-timeout"} {
		f.Duration(name, 0, "etcdctl's flag, without effect")
		f.Lookup(name).Hidden = true
	}
	a.Login.addTo(f)
	a.security.addTo(f, a)
	return c
}

// AddOutput gives a command the flag --output.
func (a *App) AddOutput(c *cobra.Command) *cobra.Command {
	f := c.Flags()
	f.SetNormalizeFunc(etcdctlNames)
	f.StringVarP(&a.Output, "output", "w", "simple", "how to print results: simple, table or json (or --write-out)")
	f.SortFlags = false
	// It fails only for a flag that is not there.
	_ = c.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(Outputs, cobra.ShellCompDirectiveNoFileComp))
	return c
}

// defaultEndpoints is what holds without --endpoints. Our variable wins.
func (a *App) defaultEndpoints() []string {
	for _, name := range []string{"LATCHKEY_ENDPOINTS", "ETCDCTL_ENDPOINTS"} {
		if list := SplitList(a.Getenv(name)); len(list) > 0 {
			return list
		}
	}
	return []string{DefaultEndpoint}
}

// IgnoreNamespace is for a command whose keys belong to the whole cluster.
func (a *App) IgnoreNamespace() { a.namespace = "" }

// UsePlain connects to endpoints without the namespace and TLS settings that the environment has for another cluster.
func (a *App) UsePlain(endpoints []string) {
	a.Endpoints, a.namespace, a.security = endpoints, "", security{insecure: true}
}

// Getenv returns the last value that the environment has for name.
func (a *App) Getenv(name string) string {
	prefix := name + "="
	value := ""
	for _, entry := range a.Environ {
		if v, ok := strings.CutPrefix(entry, prefix); ok {
			value = v
		}
	}
	return value
}

// splitAtSpaces splits endpoints that spaces separate. Only the path of a socket can contain one.
func splitAtSpaces(endpoints []string) (list []string) {
	for _, e := range endpoints {
		if scheme, _, _ := strings.Cut(strings.ToLower(e), ":"); scheme == "unix" || scheme == "unixs" {
			list = append(list, e)
		} else {
			list = append(list, strings.Fields(e)...)
		}
	}
	return list
}

// CheckGlobals cleans and validates the shared flags after they were parsed.
func (a *App) CheckGlobals() error {
	a.Endpoints, a.namespace = splitAtSpaces(a.Endpoints), strings.TrimRight(a.namespace, "\r\n")
	switch a.Output = strings.ToLower(a.Output); a.Output {
	case "", "simple", "table", "json":
	default:
		return UsageErrorf("--output %q: choose simple, table or json", a.Output)
	}
	a.TimeoutSet = a.Timeout != 0
	a.Timeout = cmp.Or(a.Timeout, defaultTimeout) // as for the client
	return nil
}
