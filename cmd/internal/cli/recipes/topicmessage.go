package recipes

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// pubFlags are the flags of topic pub.
type pubFlags struct {
	key, dedup string
	headers    []string
	retentionFlags
	partitions int
	kubernetes bool
}

func newTopicPub(a *app) *cobra.Command {
	var flags pubFlags
	c := &cobra.Command{
		Use:   "pub TOPIC [MESSAGE]",
		Short: "publish messages",
		Long: `Publish messages, and print their offsets. Without a MESSAGE, each line of the standard input that is not blank is
one. With a MESSAGE of -, all of the standard input is one, byte for byte; with any other it is not read.
The command stops at the first line that fails, and says which lines it has stored.

A missing topic is created if a flag says what it keeps: --max-age, --max-bytes, --max-messages or --unlimited.
A higher value raises the limit of an existing topic, unless topic trim has changed it. Only topic trim lowers one.`,
		Example: `  latchkey topic pub orders '{"id":7}' --message-key=customer-3
  latchkey topic pub orders '{"id":7}' --max-age=24h        # makes the topic
  latchkey topic pub orders --header=source=import < orders.jsonl
  latchkey topic pub invoices - < invoice.pdf`,
		Args: cmdutil.Between(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			options, err := flags.topic(a, c)
			if err != nil {
				return err
			}
			message, err := flags.message(len(args) == 2)
			if err != nil {
				return err
			}
			var value []byte
			if len(args) == 2 {
				if value, err = a.Payload(c.Context(), args[1], "message"); err != nil {
					return err
				}
			}
			return a.WithClient(func(cl *client.Client) error {
				t, err := openTopic(c.Context(), cl, args[0], options...)
				if err != nil {
					return err
				}
				a.noteOtherLimits(c.Context(), cl, args[0], flags.retentionFlags)
				if len(args) == 1 {
					return a.publishLines(c.Context(), t, message)
				}
				at, err := t.Publish(c.Context(), value, message...)
				if err != nil {
					return err
				}
				return a.Print(offsetAnswer(at))
			})
		},
	}
	f := c.Flags()
	f.StringVar(&flags.key, "message-key", "", "the message's key: those of one key are handled in order")
	f.StringArrayVar(&flags.headers, "header", nil, "NAME=VALUE, as often as needed")
	f.StringVar(&flags.dedup, "dedup-id", "", "publish nothing if a message with this id was published in the last two minutes")
	flags.bind(f, "create a topic that keeps")
	f.IntVar(&flags.partitions, "partitions", 0, "create a topic with this many partitions, 8 unless given")
	f.BoolVar(&flags.kubernetes, "beside-kubernetes", false, "create it even in a cluster that Kubernetes uses")
	return a.AddGlobals(c)
}

// topic returns the options of a topic that may have to be made.
func (p *pubFlags) topic(a *app, c *cobra.Command) ([]pubsub.Option, error) {
	var out []pubsub.Option
	given := c.Flags().Changed
	if given("max-age") {
		out = append(out, pubsub.MaxAge(p.age))
	}
	if given("max-bytes") {
		out = append(out, pubsub.MaxBytes(p.bytes))
	}
	if given("max-messages") {
		out = append(out, pubsub.MaxMessages(p.messages))
	}
	if len(out) > 0 && p.unlimited {
		return nil, cmdutil.UsageErrorf("--unlimited contradicts a limit")
	}
	if len(out) > 0 && p.retentionFlags == (retentionFlags{}) {
		a.Notef("a limit of 0 is no limit: a new topic keeps everything, as with --unlimited")
	}
	if p.unlimited {
		out = append(out, pubsub.Unlimited())
	}
	if given("partitions") {
		out = append(out, pubsub.WithPartitions(p.partitions))
	}
	if p.kubernetes {
		out = append(out, pubsub.AllowKubernetes())
	}
	return out, nil
}

// message returns the options of the messages.
func (p *pubFlags) message(one bool) ([]pubsub.PublishOption, error) {
	out := []pubsub.PublishOption{pubsub.Key(p.key)}
	named := make(map[string]bool)
	for _, header := range p.headers {
		name, value, ok := strings.Cut(header, "=")
		if !ok || name == "" {
			return nil, cmdutil.UsageErrorf("--header %q: must be NAME=VALUE", header)
		}
		if named[name] {
			return nil, cmdutil.UsageErrorf("--header %q: a message has only one value for %q", header, name)
		}
		named[name] = true
		out = append(out, pubsub.WithHeader(name, value))
	}
	if p.dedup != "" {
		if !one {
			return nil, cmdutil.UsageErrorf("--dedup-id is for one message")
		}
		out = append(out, pubsub.DedupID(p.dedup))
	}
	return out, nil
}

// pendingLinesMax is how many lines are read ahead of their offsets.
const pendingLinesMax = 4096

// sentLine is a line that a publisher has accepted.
type sentLine struct {
	line    cmdutil.InputLine // without its text
	pending *pubsub.Pending
}

// publishLines publishes each line of the standard input, until the first that fails, and prints the offsets in order.
func (a *app) publishLines(ctx context.Context, t *pubsub.Topic[[]byte], opts []pubsub.PublishOption) error {
	return a.storeLines(ctx, func(writing context.Context, tally *lineTally) error {
		reading, stop := context.WithCancel(ctx)
		defer stop()
		p := t.Publisher(pubsub.StopAfterFailure(), pubsub.WithPending(pendingLinesMax))
		sent := make(chan sentLine, pendingLinesMax) // so in an outage it is Publish that blocks, which a signal ends
		printed := make(chan error, 1)
		go func() { printed <- a.printOffsets(context.WithoutCancel(ctx), sent, tally, stop) }()
		err := a.EachRecord(reading, pubsub.MessageBytesMax, func(line cmdutil.InputLine) error {
			pending, err := p.Publish(reading, line.Text, opts...)
			if err == nil {
				sent <- sentLine{cmdutil.InputLine{Number: line.Number}, pending}
			}
			return err
		})
		closed := p.Close(writing) // which gives each line an outcome
		close(sent)
		return cmp.Or(<-printed, err, closed)
	})
}

// printOffsets records the outcomes of all lines, and prints their offsets. At the first failure it calls stopReading,
// because the input may never end.
func (a *app) printOffsets(ctx context.Context, sent <-chan sentLine, tally *lineTally, stopReading func()) (failed error) {
	for s := range sent {
		at, err := s.pending.Wait(ctx)
		tally.record(s.line.Number, err)
		if failed != nil {
			continue
		}
		if err == nil {
			err = a.Print(offsetAnswer(at))
		}
		failed = s.line.Wrap(err)
		if failed != nil {
			stopReading()
		}
	}
	return failed
}

func offsetAnswer(at pubsub.Offset) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, at) },
		JSON:   map[string]any{"offset": at},
	}
}

// subFlags are the flags of topic sub.
type subFlags struct {
	startFlags
	durable string
	group   string
	count   int
	match   bool
}

func newTopicSub(a *app) *cobra.Command {
	var flags subFlags
	c := &cobra.Command{
		Use:   "sub TOPIC",
		Short: "print messages as they come",
		Long: `Print the messages of a topic, from now on or from another position, until the command is interrupted. In the simple
form a message is its bytes and a newline; the table has the offset, the time and the key as well, and JSON, one object
to a line, everything. If messages may be missing before one, a note says so, and its JSON has "gap": true.

With --match TOPIC is a pattern, as of topic list, and the messages of all topics that match come in the order of their
commits.

With --durable or --group a message is acknowledged when it is printed. Use topic work to handle messages in a script.`,
		Example: `  latchkey topic sub orders
  latchkey topic sub orders --earliest --count=10 --output=table
  latchkey topic sub orders --durable=audit --earliest      # goes on where it ended
  latchkey topic sub orders --group=billing --earliest      # as one consumer in a group
  latchkey topic sub 'chat/*' --match --since=1h`,
		Args: cmdutil.Exactly("TOPIC"),
		RunE: func(c *cobra.Command, args []string) error {
			start, given, err := flags.start(time.Now())
			if err != nil {
				return err
			}
			if !given {
				start = pubsub.Latest()
			}
			if flags.group != "" && (flags.match || flags.durable != "") {
				return cmdutil.UsageErrorf("--group contradicts --match and --durable")
			}
			if flags.durable != "" {
				start = pubsub.Durable(flags.durable, start)
			}
			if flags.match && flags.durable != "" {
				return cmdutil.UsageErrorf("--durable is for one topic")
			}
			return a.WithClientAs(client.Config{Logger: a.Warnings()}, func(cl *client.Client) error {
				return a.subscribe(c.Context(), cl, args[0], start, flags)
			})
		},
	}
	flags.bind(c.Flags())
	f := c.Flags()
	f.StringVar(&flags.durable, "durable", "", "resume where the last subscription with this name ended")
	f.StringVar(&flags.group, "group", "", "share the messages with the other consumers of this group")
	f.IntVar(&flags.count, "count", 0, "exit after this many messages")
	f.BoolVar(&flags.match, "match", false, "TOPIC is a pattern")
	return a.AddGlobals(c)
}

func (a *app) subscribe(ctx context.Context, cl *client.Client, topic string, start pubsub.Start, flags subFlags) error {
	defer a.EndWithReader()()
	if (flags.durable != "" || flags.group != "") && a.WritesToPipe() {
		a.Notef("messages are acknowledged when they enter the pipe, so those that its reader does not handle are lost; " +
			"latchkey topic work acknowledges each one after its command has succeeded")
	}
	codec := pubsub.WithCodec(client.Raw())
	var messages iter.Seq2[*pubsub.Msg[[]byte], error]
	var group *pubsub.Group[[]byte]
	if flags.match {
		found, err := collect(pubsub.List(ctx, cl, topic), 1) // Match itself waits for a cluster that is unreachable
		if err != nil {
			return err
		}
		if len(found) == 0 {
			a.Notef("no topic matches %q yet; waiting for one", topic)
		}
		messages = pubsub.Match[[]byte](ctx, cl, topic, start, codec)
	} else {
		t, err := openTopic(ctx, cl, topic)
		if err != nil {
			return err
		}
		if flags.group != "" {
			group = t.Group(flags.group)
		} else {
			a.noteNewDurable(ctx, t, flags)
			messages = t.Subscribe(ctx, start)
		}
	}
	color := cmdutil.ColorOf(a.Out)
	if a.Output == "table" {
		header := fmt.Sprintf("%-16s  %-24s  %-16s  %s", "OFFSET", "TIME", "KEY", "MESSAGE")
		if err := a.WriteOut([]byte(cmdutil.Paint(color, cmdutil.Bold, header) + "\n")); err != nil {
			return fmt.Errorf("print message: %w", err)
		}
	}
	if group != nil {
		return a.printAsGroup(ctx, group, start, flags.count)
	}
	n := 0
	for m, err := range messages {
		if err != nil {
			return err
		}
		if m.Gap {
			a.Notef("messages before offset %s may be missing, because they were trimmed or the cluster was restored", m.Offset)
		}
		if err := a.Print(messageAnswer(m, a.Output)); err != nil {
			return err
		}
		m.Done()
		if n++; n == flags.count {
			return nil
		}
	}
	return nil
}

// noteNewDurable tells the user who expects to resume that the name is new, and so skips all earlier messages.
func (a *app) noteNewDurable(ctx context.Context, t *pubsub.Topic[[]byte], flags subFlags) {
	if flags.durable == "" || flags.startFlags != (startFlags{}) {
		return
	}
	// Subscribe reports what prevents the read.
	if names, err := t.Durables(ctx); err == nil && !slices.Contains(names, flags.durable) {
		a.Notef("creating durable subscription %q of topic %q; it begins with the next new message", flags.durable, t.Name())
	}
}

// messageJSON is a message in JSON.
type messageJSON struct {
	Topic     string                  `json:"topic"`
	Offset    pubsub.Offset           `json:"offset"`
	Partition int                     `json:"partition"`
	Time      string                  `json:"time"`
	Key       cmdutil.Text            `json:"key,omitempty"`
	Header    map[string]cmdutil.Text `json:"header,omitempty"`
	Value     cmdutil.Text            `json:"value"`
	Gap       bool                    `json:"gap,omitempty"`
}

func messageAnswer(m *pubsub.Msg[[]byte], output string) cmdutil.Answer {
	out := messageJSON{
		Topic: m.Topic, Offset: m.Offset, Partition: m.Partition, Time: m.Time.UTC().Format("2006-01-02T15:04:05.000Z"),
		Key: cmdutil.Text(m.Key), Value: cmdutil.Text(m.Value), Gap: m.Gap,
	}
	for name, value := range m.Header {
		if out.Header == nil {
			out.Header = make(map[string]cmdutil.Text)
		}
		out.Header[name] = cmdutil.Text(value)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			if output == "table" { // a stream has no widths to align to
				fmt.Fprintf(w, "%-16s  %-24s  %-16s  %s\n", out.Offset, out.Time, cmdutil.Printable(m.Key), cmdutil.Printable(string(m.Value)))
				return
			}
			w.WriteString(w.Data(string(m.Value)))
			w.WriteByte('\n')
		},
		JSON: out,
	}
}
