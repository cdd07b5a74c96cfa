package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/push"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

const topicWorkLong = `Join a consumer group and run a command for each message. The command gets the message on its standard input, and its
offset, key and attempt in LATCHKEY_MESSAGE_OFFSET, LATCHKEY_MESSAGE_KEY and LATCHKEY_MESSAGE_ATTEMPT. Messages with one
key are handled in order, and each at least once. A new group begins with the oldest message by default.

` + workerLong + `

Without --attempts, a message with a key is tried until it succeeds, and the later ones of its key wait. After a minute
the worker reports that key, with the "topic bury" command that makes the message a dead letter.

A dead letter keeps the end of the command's standard error (see latchkey topic dead).

` + stoppingLong + "\n\n" + pushLong

func newTopicWork(a *app) *cobra.Command {
	var from startFlags
	var flags workerFlags
	c := &cobra.Command{
		Use:   "work TOPIC GROUP [flags] (--url URL | -- COMMAND [ARGS])",
		Short: "run a command or call a URL for each message, as a consumer in a group",
		Long:  topicWorkLong,
		Example: `  latchkey topic work orders billing --concurrency=4 -- ./bill.sh
  latchkey topic work orders billing --url=http://127.0.0.1:8080/orders`,
		Args: workerArgs(2, "a topic and a group"),
		RunE: func(c *cobra.Command, args []string) error {
			start, given, err := from.start(time.Now())
			if err != nil {
				return err
			}
			opts := []pubsub.RunOption{pubsub.WithConcurrency(flags.concurrency), pubsub.WithDrainTimeout(flags.drain)}
			if flags.attempts > 0 {
				opts = append(opts, pubsub.WithMaxAttempts(flags.attempts))
			}
			if given {
				opts = append(opts, pubsub.From(start))
			}
			r := recipe{noun: "message", errTimeout: pubsub.ErrTimeout, snooze: pubsub.Snooze, discard: pubsub.Discard, cancelGivesBack: true}
			return a.work(c.Context(), r, flags, args[2:], func(ctx context.Context, w *worker) error {
				return a.workInGroup(ctx, w, args[0], args[1], opts)
			})
		},
	}
	f := c.Flags()
	f.StringVar(&flags.url, "url", "", urlUsage)
	f.IntVar(&flags.concurrency, "concurrency", 1, "how many commands or requests run at once")
	f.IntVar(&flags.attempts, "attempts", 0, "how often a message may fail (default: no limit with a key, and otherwise 20)")
	f.DurationVar(&flags.timeout, "handler-timeout", 0, "stop a command or request after this time, and count a failure (no limit)")
	f.DurationVar(&flags.snooze, "snooze", time.Minute, "how long a message, and those behind it with its key, wait after exit code 75")
	cmdutil.TTLVar(f, &flags.ttl, defaultLockTTL, "how long others wait for its partitions after this consumer was cut off")
	f.DurationVar(&flags.grace, "grace", child.DefaultGrace, "time between SIGTERM and SIGKILL when a command is stopped")
	f.DurationVar(&flags.drain, "drain", 10*time.Second, "how long running messages may continue when this consumer stops")
	from.bind(f)
	return a.AddGlobals(c)
}

// workInGroup works until ctx ends. It joins even if the handler is down, so that a new group starts now.
func (a *app) workInGroup(ctx context.Context, w *worker, topic, group string, opts []pubsub.RunOption) error {
	t, err := openTopic(ctx, w.client, topic)
	if err != nil {
		return err
	}
	g := t.Group(group)
	a.noteNewGroup(ctx, g)
	return w.serve(ctx, func(joined membership) error {
		return g.Run(joined.ctx, func(ctx context.Context, m *pubsub.Msg[[]byte]) error {
			return w.attempt(ctx, ctx, joined, messageTask(m))
		}, opts...)
	})
}

// noteNewGroup says so if joining will create the group, because its name may be a typo. Run reports other errors.
func (a *app) noteNewGroup(ctx context.Context, g *pubsub.Group[[]byte]) {
	if _, _, err := g.EstimateLag(ctx); errors.Is(err, pubsub.ErrNoGroup) {
		a.Notef("creating group %q, which does not exist", g.Name())
	}
}

func messageTask(m *pubsub.Msg[[]byte]) task {
	return task{
		Event: push.Event{
			Type: "latchkey.message", Source: "/topics/" + m.Topic, ID: m.UID(), Offset: m.Offset.String(), Time: m.Time,
			Attempt: m.Attempt, Key: m.Key, Header: m.Header, Data: m.Value,
		},
		variables: []string{
			"LATCHKEY_MESSAGE_OFFSET=" + m.Offset.String(), "LATCHKEY_MESSAGE_KEY=" + m.Key, "LATCHKEY_MESSAGE_ATTEMPT=" + strconv.Itoa(m.Attempt),
		},
	}
}

// printAsGroup prints messages as a member of a group, count of them if that is not 0.
func (a *app) printAsGroup(parent context.Context, g *pubsub.Group[[]byte], start pubsub.Start, count int) error {
	ctx, stop := context.WithCancelCause(parent)
	defer stop(nil)
	a.noteNewGroup(ctx, g)
	errEnough := errors.New("enough messages")
	var printed atomic.Int64
	err := g.Run(ctx, func(handling context.Context, m *pubsub.Msg[[]byte]) error {
		if ctx.Err() == nil {
			err := a.Print(messageAnswer(m, a.Output))
			if err == nil {
				if printed.Add(1) == int64(count) {
					stop(errEnough)
				}
				return nil
			}
			stop(err)
		}
		<-handling.Done() // the message is left for another member
		return context.Cause(handling)
	}, pubsub.From(start), pubsub.WithConcurrency(1), pubsub.WithDrainTimeout(printDrain))
	switch cause := context.Cause(ctx); {
	case count > 0 && printed.Load() == int64(count): // even if the reader has gone since
		return nil
	case cause != nil:
		return cause
	}
	return err
}

// printDrain is the time that printing a message gets when its member leaves.
const printDrain = 500 * time.Millisecond

// withGroup runs f with a group that exists.
func (a *app) withGroup(ctx context.Context, topic, group string, f func(*pubsub.Group[[]byte]) error) error {
	return a.WithClient(func(cl *client.Client) error {
		t, err := openTopic(ctx, cl, topic)
		if err != nil {
			return err
		}
		names, err := t.Groups(ctx)
		if err != nil {
			return err
		}
		if !slices.Contains(names, group) {
			return fmt.Errorf("group %q of topic %q not found: latchkey topic groups lists them", group, topic)
		}
		return f(t.Group(group))
	})
}

func newTopicDelete(a *app) *cobra.Command {
	var durable string
	c := &cobra.Command{
		Use:   "delete TOPIC [GROUP]",
		Short: "delete a topic, or one of its groups or durable subscriptions",
		Long: `Delete a topic with all its messages and groups. With GROUP, delete only that group with its cursors and dead letters;
consumers that are still running create it again. With --durable, delete only the position of that subscription.`,
		Example: "  latchkey topic delete orders billing\n  latchkey topic delete orders --durable=audit\n  latchkey topic delete orders",
		Args:    cmdutil.Between(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			if len(args) == 2 && durable != "" {
				return cmdutil.UsageErrorf("GROUP contradicts --durable")
			}
			if len(args) == 2 {
				return a.withGroup(ctx, args[0], args[1], func(g *pubsub.Group[[]byte]) error {
					return a.printCount("deleted", 1, g.Delete(ctx))
				})
			}
			return a.WithClient(func(cl *client.Client) error {
				t, err := openTopic(ctx, cl, args[0])
				if err != nil {
					return err
				}
				if durable != "" {
					return a.printCount("deleted", 1, deleteDurable(ctx, t, durable))
				}
				return a.printCount("deleted", 1, pubsub.Delete(ctx, cl, args[0]))
			})
		},
	}
	c.Flags().StringVar(&durable, "durable", "", "delete only the durable subscription with this name")
	return a.AddGlobals(c)
}

// deleteDurable deletes a durable subscription, which must exist.
func deleteDurable(ctx context.Context, t *pubsub.Topic[[]byte], name string) error {
	names, err := t.Durables(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(names, name) {
		return fmt.Errorf("durable subscription %q of topic %q not found", name, t.Name())
	}
	return t.DeleteDurable(ctx, name)
}

type deadLetter = pubsub.DeadLetter[[]byte]

func newTopicDead(a *app) *cobra.Command {
	var limit int
	var purge bool
	c := &cobra.Command{
		Use:   "dead TOPIC GROUP [OFFSET]...",
		Short: "list, or delete, the dead letters of a group",
		Example: `  latchkey topic dead orders billing --output=table
  latchkey topic dead orders billing 1234.0 --purge
  latchkey topic dead orders billing --purge --all`,
		Args: cmdutil.Between(2, -1),
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			err := cmdutil.RefuseFlags(c.Flags(), "without --purge", "all")
			if purge {
				err = cmdutil.CheckSelection(c, "an OFFSET", len(args[2:]))
			}
			if err != nil {
				return err
			}
			return a.withGroup(ctx, args[0], args[1], func(g *pubsub.Group[[]byte]) error {
				if purge {
					return a.changeLetters(ctx, g, args[2:], "purged", g.PurgeAll)
				}
				letters, err := deadLetters(ctx, g, args[2:], limit)
				if err != nil {
					return err
				}
				return a.Print(lettersAnswer(cutList(a, letters, limit)))
			})
		},
	}
	c.Flags().IntVar(&limit, "limit", listDefault, "how many are listed at most; 0 for all")
	c.Flags().BoolVar(&purge, "purge", false, "delete them: those at the offsets, or with --all every one")
	c.Flags().Bool("all", false, "with --purge, every dead letter of the group")
	return a.AddGlobals(c)
}

func newTopicRedrive(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "redrive TOPIC GROUP [OFFSET]...",
		Short: "deliver dead letters to their group again: those named, or all",
		Long: `Publish dead letters again, for their group only, and delete them: those named, or with --all every one.

The copies count against the topic's limits, with about 500 bytes of overhead each. If a copy would push out a message
that any group or durable subscription still needs, the command waits, up to --timeout for each letter. Then it fails,
says how many it has redriven and who is behind, and keeps the others. Run it again when that consumer has caught up,
with a longer --timeout if it is slow. Or raise the limit, or delete an unused consumer with latchkey topic delete.`,
		Example: "  latchkey topic redrive orders billing --all\n  latchkey topic redrive orders billing 1234.0",
		Args:    cmdutil.Between(2, -1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := cmdutil.CheckSelection(c, "an OFFSET", len(args[2:])); err != nil {
				return err
			}
			return a.withGroup(c.Context(), args[0], args[1], func(g *pubsub.Group[[]byte]) error {
				return a.changeLetters(c.Context(), g, args[2:], "redriven", g.RedriveAll)
			})
		},
	}
	c.Flags().Bool("all", false, "every dead letter of the group")
	return a.AddGlobals(c)
}

// deadLetters returns the letters at the offsets. Without offsets it returns all, or up to one more than limit.
func deadLetters(ctx context.Context, g *pubsub.Group[[]byte], offsets []string, limit int) (letters []*deadLetter, err error) {
	if len(offsets) == 0 {
		return collect(g.Dead(ctx), limit)
	}
	for _, arg := range offsets {
		offset, err := pubsub.ParseOffset(strings.TrimSpace(arg))
		if err != nil {
			return nil, cmdutil.UsageError{Err: err}
		}
		page, err := g.DeadPage(ctx, offset, 1)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 || page[0].Msg.Offset != offset {
			return nil, fmt.Errorf("dead letter %s of group %q not found", offset, g.Name())
		}
		letters = append(letters, page[0])
	}
	return letters, nil
}

// changeLetters applies change to the dead letters at the offsets, or without offsets to all, and prints their number.
func (a *app) changeLetters(ctx context.Context, g *pubsub.Group[[]byte], offsets []string, done string,
	change func(context.Context, iter.Seq2[*deadLetter, error]) (int, error),
) error {
	letters, total, err := selectLetters(ctx, g, offsets)
	if err != nil {
		return err
	}
	return a.runBulk(ctx, bulkChange{noun: "dead letters", done: done, total: total}, func(ctx context.Context) (int, error) {
		return change(ctx, letters)
	})
}

// selectLetters returns the letters at the offsets, or without offsets all, and their number.
func selectLetters(ctx context.Context, g *pubsub.Group[[]byte], offsets []string) (iter.Seq2[*deadLetter, error], int, error) {
	if len(offsets) == 0 {
		return allLetters(ctx, g)
	}
	named, err := deadLetters(ctx, g, offsets, 0)
	return func(yield func(*deadLetter, error) bool) {
		for _, l := range named {
			if !yield(l, nil) {
				return
			}
		}
	}, len(named), err
}

// allLetters returns the letters up to the one that is the newest now, and their number. So the sequence ends even if the
// group keeps failing.
func allLetters(ctx context.Context, g *pubsub.Group[[]byte]) (iter.Seq2[*deadLetter, error], int, error) {
	newest, err := g.DeadBefore(ctx, pubsub.Offset{}, 1)
	if err != nil {
		return nil, 0, err
	}
	total, err := g.DeadCount(ctx)
	return func(yield func(*deadLetter, error) bool) {
		for l, err := range g.Dead(ctx) {
			isNew := err == nil && (len(newest) == 0 || l.Msg.Offset.Compare(newest[0].Msg.Offset) > 0)
			if isNew || !yield(l, err) {
				return
			}
		}
	}, int(total), err
}

func lettersAnswer(letters []*deadLetter) cmdutil.Answer {
	type letterJSON struct {
		Offset   pubsub.Offset `json:"offset"`
		Key      cmdutil.Text  `json:"key,omitempty"`
		Value    cmdutil.Text  `json:"value"`
		Attempts int           `json:"attempts"`
		Died     time.Time     `json:"died"`
		Error    string        `json:"error"`
	}
	out := []letterJSON{}
	t := &cmdutil.Table{Header: []string{"OFFSET", "ATTEMPTS", "DIED", "KEY", "MESSAGE", "ERROR"}}
	for _, l := range letters {
		m := l.Msg
		out = append(out, letterJSON{m.Offset, cmdutil.Text(m.Key), cmdutil.Text(m.Value), m.Attempt, l.At.UTC(), l.Error})
		t.Add(m.Offset.String(), strconv.Itoa(m.Attempt), l.At.UTC().Format(time.RFC3339), m.Key, string(m.Value), l.Error)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, l := range out {
				fmt.Fprintf(w, "%s\t%s\t%s\n", l.Offset, cmdutil.Printable(string(l.Value)), cmdutil.Printable(l.Error))
			}
		},
		Table: t,
		JSON:  map[string]any{"letters": out},
	}
}
