package kv

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// getFlags are the flags of get, on the command line and in a transaction.
type getFlags struct {
	prefix, recursive, keysOnly, valueOnly bool
	serializable, consistent, sorted       bool
	limit, revision                        int64
	sortBy, order                          string
}

func (g *getFlags) bind(f *pflag.FlagSet) {
	f.BoolVar(&g.prefix, "prefix", false, "all keys that begin with KEY")
	f.Int64Var(&g.revision, "rev", 0, "as it was at this revision")
	f.Int64Var(&g.limit, "limit", 0, "at most this many keys, 0 for all")
	f.BoolVar(&g.keysOnly, "keys-only", false, "leave out the values")
	f.BoolVar(&g.valueOnly, "print-value-only", false, "leave out the keys")
	f.BoolVar(&g.recursive, "recursive", false, "all keys of the directory KEY, that is all that begin with KEY/")
	f.StringVar(&g.sortBy, "sort-by", "", "sort by key, version, create, modify or value")
	f.StringVar(&g.order, "order", "", "ascend or descend")
	f.BoolVar(&g.sorted, "sort", false, "sort by key (the default)")
	bindConsistency(f, &g.serializable, &g.consistent)
}

// bindConsistency adds the flags that say how new an answer has to be.
func bindConsistency(f *pflag.FlagSet, serializable, consistent *bool) {
	f.BoolVar(serializable, "serializable", false, "read the member's local state, which may be stale")
	f.BoolVar(consistent, "consistent", false, "read the cluster's newest state (the default)")
}

// inspecting marks serializable reads as an operator's, which a member serves even if it cannot join its cluster.
func inspecting(ctx context.Context, serializable bool) context.Context {
	if !serializable {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, latchkeyv1.Inspect, "true")
}

var errConsistency = cmdutil.UsageErrorf("--serializable and --consistent contradict each other")

// sortTargets are what --sort-by takes, as in etcdctl.
var sortTargets = map[string]client.SortTarget{
	"": client.ByKey, "key": client.ByKey, "version": client.ByVersion, "create": client.ByCreateRevision,
	"modify": client.ByModRevision, "value": client.ByValue,
}

func (g *getFlags) options() ([]client.GetOption, error) {
	options := []client.GetOption{client.AtRevision(client.Revision(g.revision)), client.Limit(g.limit)}
	if g.serializable && g.consistent {
		return nil, errConsistency
	}
	if g.prefix || g.recursive {
		options = append(options, client.Prefix())
	}
	if g.keysOnly {
		options = append(options, client.KeysOnly())
	}
	if g.serializable {
		options = append(options, client.Serializable())
	}
	target, ok := sortTargets[strings.ToLower(g.sortBy)]
	if !ok {
		return nil, cmdutil.UsageErrorf("--sort-by %q: choose key, version, create, modify or value", g.sortBy)
	}
	switch strings.ToLower(g.order) {
	case "":
		if g.sortBy != "" {
			options = append(options, client.Ascending(target))
		}
	case "ascend":
		options = append(options, client.Ascending(target))
	case "descend":
		options = append(options, client.Descending(target))
	default:
		return nil, cmdutil.UsageErrorf("--order %q: choose ascend or descend", g.order)
	}
	return options, nil
}

// key returns the key to ask for.
func (g *getFlags) key(arg string) string {
	if g.recursive {
		return directory(arg)
	}
	return arg
}

// directory returns the prefix of all keys of a directory. There is none but the keys that begin with its name and "/".
func directory(name string) string {
	if name == "" || strings.HasSuffix(name, "/") {
		return name
	}
	return name + "/"
}

// putFlags are the flags of put, on the command line and in a transaction.
type putFlags struct{ lease string }

func (p *putFlags) bind(f *pflag.FlagSet) {
	f.StringVar(&p.lease, "lease", "", "`ID` of the lease that the key ends with, as lease grant prints it")
}

func (p *putFlags) options() ([]client.PutOption, error) {
	if p.lease == "" {
		return nil, nil
	}
	id, err := parseLease(p.lease)
	if err != nil {
		return nil, err
	}
	return []client.PutOption{client.WithLease(id)}, nil
}

// delFlags are the flags of del, on the command line and in a transaction.
type delFlags struct{ prefix bool }

func (d *delFlags) bind(f *pflag.FlagSet) {
	f.BoolVar(&d.prefix, "prefix", false, "all keys that begin with KEY")
}

func (d *delFlags) options() []client.DeleteOption {
	if d.prefix {
		return []client.DeleteOption{client.Prefix()}
	}
	return nil
}

func newGetCommand(a *app) *cobra.Command {
	var flags getFlags
	c := &cobra.Command{
		Use:   "get KEY",
		Short: "print a key, or all keys with a prefix",
		Long: `Print a key, or all keys with a prefix. A key that does not exist prints nothing, which is no error.

Keys are names as they are: /a and a are two keys. A directory is the keys that begin with its name and a slash.`,
		Example: `  latchkey get greeting
  latchkey get config --recursive                # all of config/
  latchkey get config/ --prefix --output=table
  latchkey get "" --prefix --keys-only           # every key
  latchkey get jobs/ --prefix --sort-by=modify --order=descend --limit=1
  latchkey get greeting --rev=7 --print-value-only`,
		Args: cmdutil.Exactly("KEY"),
		RunE: func(c *cobra.Command, args []string) error {
			options, err := flags.options()
			if err != nil {
				return err
			}
			return a.WithClient(func(cl *client.Client) error {
				res, err := cl.Get(inspecting(c.Context(), flags.serializable), flags.key(args[0]), options...)
				if err != nil {
					return err
				}
				if _, terminal := cmdutil.TerminalOf(a.ErrOut); terminal && res.More { // scripts rely on a silent --limit
					defer a.Notef("showing %d of %d keys; --limit=0 shows all", len(res.KVs), res.Count)
				}
				return a.Print(getAnswer(res, flags, a.Output))
			})
		},
	}
	flags.bind(c.Flags())
	return a.AddGlobals(c)
}

func newDelCommand(a *app) *cobra.Command {
	var flags delFlags
	c := &cobra.Command{
		Use:     "del KEY",
		Aliases: []string{"delete"},
		Short:   "delete a key, or all keys with a prefix",
		Long:    "Delete a key, or all keys with a prefix, and print how many there were. Deleting nothing is no error.",
		Example: `  latchkey del greeting
  latchkey del config/ --prefix`,
		Args: cmdutil.Exactly("KEY"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				res, err := cl.Delete(c.Context(), args[0], flags.options()...)
				if err != nil {
					return err
				}
				return a.Print(deleteAnswer(res))
			})
		},
	}
	flags.bind(c.Flags())
	return a.AddGlobals(c)
}

// getAnswer builds only the form for output, because there may be many keys.
func getAnswer(res *client.GetResult, flags getFlags, output string) cmdutil.Answer {
	answer := cmdutil.Answer{Simple: func(w *cmdutil.Printer) { writeKeys(w, res.KVs, flags) }}
	switch output {
	case "json":
		answer.JSON = keysJSON(res, flags.keysOnly)
	case "table":
		answer.Table = keysTable(res.KVs)
	}
	return answer
}

func keysJSON(res *client.GetResult, keysOnly bool) any {
	keys := make([]keyJSON, len(res.KVs))
	for i, kv := range res.KVs {
		keys[i] = toJSON(kv, keysOnly)
	}
	return struct {
		Revision client.Revision `json:"revision"`
		Count    int64           `json:"count"`
		More     bool            `json:"more,omitempty"`
		Keys     []keyJSON       `json:"keys"`
	}{res.Revision, res.Count, res.More, keys}
}

func keysTable(kvs []client.KV) *cmdutil.Table {
	t := &cmdutil.Table{Header: []string{"KEY", "VALUE", "CREATED", "MODIFIED", "VERSION", "LEASE"}}
	for _, kv := range kvs {
		lease := ""
		if kv.Lease != 0 {
			lease = cmdutil.HexID(kv.Lease).String()
		}
		t.Add(kv.Key, string(kv.Value), cmdutil.Decimal(kv.CreateRevision), cmdutil.Decimal(kv.ModRevision), cmdutil.Decimal(kv.Version), lease)
	}
	return t
}

// writeKeys writes a line for each key and one for each value.
func writeKeys(w *cmdutil.Printer, kvs []client.KV, flags getFlags) {
	for _, kv := range kvs {
		if !flags.valueOnly {
			w.WriteString(w.Data(kv.Key))
			w.WriteByte('\n')
		}
		if !flags.keysOnly {
			w.WriteString(w.Data(string(kv.Value)))
			w.WriteByte('\n')
		}
	}
}

func putAnswer(res *client.PutResult) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { w.WriteString("OK\n") },
		JSON: struct {
			Revision client.Revision `json:"revision"`
		}{res.Revision},
	}
}

func deleteAnswer(res *client.DeleteResult) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, res.Deleted) },
		JSON: struct {
			Revision client.Revision `json:"revision"`
			Deleted  int64           `json:"deleted"`
		}{res.Revision, res.Deleted},
	}
}

// parseFlags reads the words behind an operation of a transaction, with the
// same flags and arguments as the command of that name.
func parseFlags(name string, args []string, bind func(*pflag.FlagSet), want int) ([]string, error) {
	f := pflag.NewFlagSet(name, pflag.ContinueOnError)
	f.SetOutput(io.Discard)
	f.Usage = func() {}
	bind(f)
	if err := f.Parse(args); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if err := cmdutil.CheckFlags(name, f); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if f.NArg() != want {
		return nil, fmt.Errorf("%s takes %s, not %d", name, cmdutil.Arguments(want), f.NArg())
	}
	return f.Args(), nil
}

// keyJSON is one key in JSON.
type keyJSON struct {
	Key            cmdutil.Text    `json:"key"`
	Value          *cmdutil.Text   `json:"value,omitempty"` // nil with --keys-only
	CreateRevision client.Revision `json:"create_revision"`
	ModRevision    client.Revision `json:"mod_revision"`
	Version        int64           `json:"version"`
	Lease          *cmdutil.HexID  `json:"lease,omitempty"`
}

func toJSON(kv client.KV, keysOnly bool) keyJSON {
	out := keyJSON{
		Key: cmdutil.Text(kv.Key), CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version,
	}
	if !keysOnly {
		value := cmdutil.Text(kv.Value)
		out.Value = &value
	}
	if kv.Lease != 0 {
		lease := cmdutil.HexID(kv.Lease)
		out.Lease = &lease
	}
	return out
}
