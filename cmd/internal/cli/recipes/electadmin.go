package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// defaultStepDownWait is how long step-down waits for the leader to go, and for a named successor to lead.
const defaultStepDownWait = 30 * time.Second

const observeLong = `Print who leads, now and after each change, until the command is interrupted.

In the simple form a leader is two lines, its key and its value, as etcdctl elect --listen prints them, and a vacancy is
two empty ones. In the table it is one line, and in JSON one object to a line.`

func newElectObserve(a *app) *cobra.Command {
	var once bool
	c := &cobra.Command{
		Use:     "observe NAME",
		Short:   "print who leads, as it changes",
		Long:    observeLong,
		Example: "  latchkey elect observe svc/leader\n  latchkey elect observe svc/leader --once --output=json",
		Args:    cmdutil.Exactly("NAME"),
		RunE:    func(c *cobra.Command, args []string) error { return a.observeElection(c.Context(), args[0], once) },
	}
	c.Flags().BoolVar(&once, "once", false, "print who leads now, and end; an error if there is no leader")
	return a.AddGlobals(c)
}

func (a *app) observeElection(ctx context.Context, name string, once bool) error {
	return a.WithMember(ctx, func(c *client.Client) error {
		e := election.New[[]byte](c, name)
		if once {
			leader, err := e.Leader(ctx)
			if err != nil {
				return err
			}
			return a.Print(leaderAnswer(leader, a.Output))
		}
		defer a.EndWithReader()()
		for leader, err := range e.Observe(ctx) {
			if err != nil {
				return err
			}
			if err := a.Print(leaderAnswer(leader, a.Output)); err != nil {
				return err
			}
		}
		return nil
	})
}

func newElectList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list NAME",
		Short:   "print the candidates in order of succession",
		Example: "  latchkey elect list svc/leader --output=table",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithMember(c.Context(), func(cl *client.Client) error {
				line, err := election.New[[]byte](cl, args[0]).Candidates(c.Context())
				if err != nil {
					return err
				}
				return a.Print(candidatesAnswer(line))
			})
		},
	})
}

// stepDownExpired returns the error for the end of --wait. obstacle is the result of otherLeader.
func stepDownExpired(wait time.Duration, obstacle error) error {
	if errors.Is(obstacle, errHandingOver) {
		return fmt.Errorf("no candidate has taken over within %s: %w", wait, obstacle)
	}
	return errors.Join(fmt.Errorf("the leader did not step down within %s: the request is withdrawn", wait), obstacle)
}

func newElectStepDown(a *app) *cobra.Command {
	var to, reason string
	var wait time.Duration
	c := &cobra.Command{
		Use:   "step-down NAME",
		Short: "ask the leader to step down, and wait until it has",
		Long: `Ask the leader to step down, and wait until it does not lead any more. latchkey elect stops its command first.
Then the next candidate leads. Leaders that use etcd's client cannot be asked.

With --to and an ID from elect list, the command waits until that candidate has led. It fails, and says who leads, if
that candidate leaves or another one takes over. A crashed candidate counts until its lease expires.`,
		Example: "  latchkey elect step-down svc/leader --reason=upgrade\n  latchkey elect step-down svc/leader --to=node-2",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithMember(c.Context(), func(cl *client.Client) error {
				wait = cmp.Or(wait, a.Timeout)
				ctx, cancel := context.WithTimeoutCause(c.Context(), wait, errWaited)
				defer cancel()
				e := election.New[[]byte](cl, args[0])
				var err error
				if to == "" {
					err = e.RequestStepDown(ctx, reason)
				} else {
					err = e.RequestHandOver(ctx, to, reason)
				}
				if errors.Is(err, errWaited) {
					return stepDownExpired(wait, otherLeader(c.Context(), cl, args[0], ""))
				}
				if err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: func(w *cmdutil.Printer) { fmt.Fprintln(w, "OK") },
					JSON:   map[string]bool{"stepped_down": true},
				})
			})
		},
	}
	f := c.Flags()
	f.StringVar(&to, "to", "", "the candidate that is to lead next (the first waiting one)")
	f.StringVar(&reason, "reason", "", "the reason that the leader sees")
	f.DurationVar(&wait, "wait", defaultStepDownWait, "how long to wait for the leader to finish, and for --to to lead; with 0, only as long as for any response")
	return a.AddGlobals(c)
}

// candidateJSON is a candidate in JSON.
type candidateJSON struct {
	ID       cmdutil.Text  `json:"id"`
	Key      cmdutil.Text  `json:"key"`
	Value    cmdutil.Text  `json:"value"`
	Term     uint64        `json:"term"`
	Lease    cmdutil.HexID `json:"lease"`
	Priority int           `json:"priority,omitempty"`
	Preempts bool          `json:"preempts,omitempty"`
	Leads    bool          `json:"leads,omitempty"`
	Ours     bool          `json:"ours"`
}

func candidateToJSON(c election.Candidate) *candidateJSON {
	return &candidateJSON{
		ID: cmdutil.Text(c.ID), Key: cmdutil.Text(c.Key), Value: cmdutil.Text(c.Proposal), Term: uint64(c.Term), Lease: cmdutil.HexID(c.Lease),
		Priority: c.Priority, Preempts: c.Preempts, Leads: c.Leads, Ours: c.Ours,
	}
}

func leaderAnswer(l election.Leader[[]byte], output string) cmdutil.Answer {
	object := struct {
		Vacant   bool            `json:"vacant"`
		Revision client.Revision `json:"revision"`
		Leader   *candidateJSON  `json:"leader,omitempty"`
	}{Vacant: l.Vacant, Revision: l.Revision}
	if !l.Vacant {
		object.Leader = candidateToJSON(l.Candidate)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			switch {
			case output != "table":
				fmt.Fprintf(w, "%s\n%s\n", w.Data(l.Key), w.Data(string(l.Value)))
			case l.Vacant: // a stream has no widths to align to
				fmt.Fprintf(w, "%8d  -\n", l.Revision)
			default:
				line := fmt.Sprintf("%8d  term %d  %s  %s", l.Revision, l.Term, cmdutil.Printable(l.ID), cmdutil.Printable(string(l.Value)))
				fmt.Fprintln(w, strings.TrimRight(line, " "))
			}
		},
		JSON: object,
	}
}

func candidatesAnswer(line []election.Candidate) cmdutil.Answer {
	object := struct {
		Candidates []*candidateJSON `json:"candidates"`
	}{Candidates: make([]*candidateJSON, 0, len(line))}
	t := &cmdutil.Table{Header: []string{"ID", "STATE", "TERM", "PRIORITY", "LEASE", "VALUE"}}
	for _, c := range line {
		object.Candidates = append(object.Candidates, candidateToJSON(c))
		t.Add(c.ID, standing(c), strconv.FormatUint(uint64(c.Term), 10), strconv.Itoa(c.Priority),
			cmdutil.HexID(c.Lease).String(), string(c.Proposal))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, c := range line {
				fmt.Fprintf(w, "%s, %s, %d, %d, %s\n", cmdutil.Printable(c.ID), standing(c), c.Term, c.Priority, cmdutil.Printable(string(c.Proposal)))
			}
		},
		Table: t,
		JSON:  object,
	}
}

func standing(c election.Candidate) string {
	if c.Leads {
		return "leads"
	}
	return "waits"
}
