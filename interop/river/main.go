package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

// gcPercent is that of interop/bench: the clients share the cores with the servers.
const gcPercent = 800

// options is the command line.
type options struct {
	scenarios []scenario
	pairs     int
	scale     float64
	conns     int
	settings  []string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "river:", err)
		os.Exit(1)
	}
}

func parse(args []string) (*options, error) {
	var names []string
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	o := &options{}
	fs := flag.NewFlagSet("river", flag.ContinueOnError)
	list := fs.String("scenario", strings.Join(names, ","), "`list` of scenarios, comma separated")
	fs.IntVar(&o.pairs, "pairs", 3, "pairs of runs")
	fs.Float64Var(&o.scale, "scale", 1, "`factor` for the numbers of jobs")
	fs.IntVar(&o.conns, "conns", 16, "SQL connections of the producers")
	settings := fs.String("postgres", "shared_buffers=1GB max_wal_size=8GB", "`settings` of PostgreSQL")
	if err := fs.Parse(args); err != nil {
		return nil, err
	}
	if fs.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: separate the items of a list with commas", fs.Arg(0))
	}
	if o.pairs < 1 || o.scale <= 0 || o.conns < 1 {
		return nil, errors.New("-pairs, -scale and -conns must be positive")
	}
	o.settings = strings.Fields(*settings)
	for name := range strings.SplitSeq(*list, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("-scenario: no %q; there are %s", name, strings.Join(names, ", "))
		}
		o.scenarios = append(o.scenarios, scenarios[i])
	}
	return o, nil
}

func run(ctx context.Context, args []string) (err error) {
	debug.SetGCPercent(gcPercent)
	o, err := parse(args)
	if err != nil {
		return err
	}
	server, err := database.Start(ctx, database.Config{Kind: database.PostgreSQL, Settings: o.settings})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	// The build must not count against a run's time limit.
	if _, err := harness.Build(ctx, harness.ToolLatchkey); err != nil {
		return err
	}
	postgres, err := describePostgreSQL(ctx, server)
	if err != nil {
		return err
	}
	fmt.Printf("River %s on %s; one member of Latchkey\n", riverVersion(), postgres)

	rows := make([]row, len(o.scenarios))
	for number := range o.pairs {
		for i, s := range o.scenarios {
			p, err := measurePair(ctx, o, server, s, number+i)
			if err != nil {
				return err
			}
			rows[i].scenario = s
			rows[i].pairs = append(rows[i].pairs, p)
			fmt.Fprintf(os.Stderr, "pair %d/%d  %-10s River %v  Latchkey %v\n", number+1, o.pairs, s.name, p[riverSide], p[latchkeySide])
		}
	}
	return writeTable(os.Stdout, rows)
}

// measurePair runs a scenario on both sides. The parity of turn decides which goes first.
func measurePair(ctx context.Context, o *options, server *database.Server, s scenario, turn int) (pair, error) {
	var p pair
	for i := range sides {
		next := (turn + i) % len(sides)
		measured, err := measureSide(ctx, o, server, s, sides[next])
		if err != nil {
			return p, fmt.Errorf("%s on %s: %w", s.name, sides[next].name, err)
		}
		p[next] = measured
	}
	return p, nil
}

func measureSide(ctx context.Context, o *options, server *database.Server, s scenario, on side) (_ result, err error) {
	db, err := openPools(ctx, server, o.conns)
	if err != nil {
		return result{}, err
	}
	defer func() { err = errors.Join(err, db.drop(ctx)) }()
	sys, err := on.open(ctx, db, s)
	if err != nil {
		return result{}, err
	}
	defer func() { err = errors.Join(err, sys.close()) }()
	t := &trial{scenario: s, system: sys, db: db, postgresPID: server.PID()}
	return t.measure(ctx, max(1, int(float64(s.jobs)*o.scale)))
}
