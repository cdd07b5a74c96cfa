package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func newMemberCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "member",
		Short: "list and change the members of the cluster",
		Example: `  latchkey member list
  latchkey member add n4 --peer-urls=http://10.0.0.4:2380 --learner
  latchkey member promote 8e9e05c52164694d
  latchkey member remove 8e9e05c52164694d
  latchkey member replace n3`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(a.memberList(), a.memberAdd(), a.memberRemove(), a.memberUpdate(), a.memberPromote(), a.memberReplace())
	return c
}

func (a *app) memberList() *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list",
		Short:   "print the members of the cluster",
		Long:    "Print the members of the cluster. A member is unstarted until it has joined for the first time.",
		Example: "  latchkey member list --output=table",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				members, err := cl.Members(c.Context())
				if err != nil {
					return err
				}
				return a.Print(membersAnswer(members))
			})
		},
	})
}

func (a *app) memberAdd() *cobra.Command {
	var urls []string
	var learner bool
	c := &cobra.Command{
		Use:   "add NAME [URL,...]",
		Short: "add a member, and print how to start it",
		Long: `Add a member with the given peer URLs, and print the command and the environment, either of which starts it. A learner
receives all data but has no vote, so it cannot cost the cluster its majority: prefer --learner, and promote the member
when it has caught up. Add and start one member at a time.`,
		Example: "  latchkey member add n4 http://10.0.0.4:2380\n  latchkey member add n4 --peer-urls=http://10.0.0.4:2380 --learner",
		Args:    cmdutil.Between(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 2 {
				urls = append(urls, cmdutil.SplitList(args[1])...)
			}
			if len(urls) == 0 {
				return cmdutil.UsageErrorf("member add needs --peer-urls: the addresses at which other members reach it")
			}
			return a.WithClient(func(cl *client.Client) error {
				added, all, err := cl.AddMember(c.Context(), urls, learner)
				if err != nil {
					return err
				}
				if !startedAreQuorum(all) {
					a.Notef("the cluster has no quorum until this member runs; --learner avoids that. " +
						"If it cannot start, restart a member once with --force-new-cluster")
				}
				if learner && a.Output != "json" {
					a.Notef("a learner has no vote: start it, then run: latchkey member promote %s", cmdutil.HexID(added.ID))
				}
				return a.Print(addedAnswer(args[0], added, all))
			})
		},
	}
	cmdutil.ListVar(c.Flags(), &urls, "peer-urls", nil, "the new member's peer URLs, URL,...")
	c.Flags().BoolVar(&learner, "learner", false, "add it without a vote")
	return a.AddGlobals(c)
}

// startedAreQuorum reports whether a majority of the voters has ever run.
func startedAreQuorum(members []client.Member) bool {
	var started, unstarted int
	for _, m := range members {
		switch {
		case m.Learner:
		case m.Name == "":
			unstarted++
		default:
			started++
		}
	}
	return started > unstarted
}

func (a *app) memberRemove() *cobra.Command {
	return a.memberChange(&cobra.Command{
		Use:   "remove ID",
		Short: "remove a member permanently",
		Long: `Remove a member. It stops, and its data directory cannot be used again. For a dead member that is to return, use
"latchkey member replace".`,
		Example: "  latchkey member remove 8e9e05c52164694d",
	}, "removed", func(ctx context.Context, cl *client.Client, id uint64) ([]client.Member, error) {
		return cl.RemoveMember(ctx, id)
	})
}

func (a *app) memberPromote() *cobra.Command {
	return a.memberChange(&cobra.Command{
		Use:     "promote ID",
		Short:   "give a learner a vote",
		Long:    "Make a learner a voter. It is refused while the learner has not caught up with the leader.",
		Example: "  latchkey member promote 8e9e05c52164694d",
	}, "promoted", func(ctx context.Context, cl *client.Client, id uint64) ([]client.Member, error) {
		return cl.PromoteMember(ctx, id)
	})
}

func (a *app) memberUpdate() *cobra.Command {
	var urls []string
	c := a.memberChange(&cobra.Command{
		Use:   "update ID --peer-urls=URL,...",
		Short: "change a member's peer URLs",
		Long: `Tell the cluster the new peer URLs of a member. Stop it, update it, and start it with the new listen-peer-urls and
initial-advertise-peer-urls.`,
		Example: "  latchkey member update 8e9e05c52164694d --peer-urls=http://10.0.0.9:2380",
	}, "updated", func(ctx context.Context, cl *client.Client, id uint64) ([]client.Member, error) {
		if len(urls) == 0 {
			return nil, cmdutil.UsageErrorf("member update needs --peer-urls")
		}
		return cl.UpdateMember(ctx, id, urls)
	})
	cmdutil.ListVar(c.Flags(), &urls, "peer-urls", nil, "the member's new peer URLs, URL,...")
	return c
}

// memberChange completes a command that changes the member whose id it is given.
func (a *app) memberChange(c *cobra.Command, done string,
	change func(context.Context, *client.Client, uint64) ([]client.Member, error),
) *cobra.Command {
	c.Args = cmdutil.Exactly("ID")
	c.RunE = func(c *cobra.Command, args []string) error {
		id, err := parseMemberID(args[0])
		if err != nil {
			return err
		}
		return a.WithClient(func(cl *client.Client) error {
			members, err := change(c.Context(), cl, id)
			if err != nil {
				return err
			}
			r := membersAnswer(members)
			r.Simple = func(w *cmdutil.Printer) { fmt.Fprintf(w, "Member %s %s\n", cmdutil.HexID(id), done) }
			return a.Print(r)
		})
	}
	return a.AddGlobals(c)
}

func newMoveLeaderCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "move-leader ID",
		Short:   "transfer leadership to another member",
		Long:    "Transfer leadership to a member. The endpoints must include the current leader.",
		Example: "  latchkey move-leader 8e9e05c52164694d",
		Args:    cmdutil.Exactly("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := parseMemberID(args[0])
			if err != nil {
				return err
			}
			err = a.WithClient(func(cl *client.Client) error { return cl.MoveLeader(c.Context(), id) })
			const hint = "--endpoints must include the leader, which latchkey status --cluster shows"
			switch {
			case errors.Is(err, client.ErrNoLeader): // also the response of a follower that has one
				return fmt.Errorf("move leader: no member at %s leads: %s", strings.Join(a.Endpoints, ","), hint)
			case errors.Is(err, context.DeadlineExceeded):
				return fmt.Errorf("%w; %s", err, hint)
			case err != nil:
				return err
			}
			return a.Print(cmdutil.Answer{
				Simple: func(w *cmdutil.Printer) { fmt.Fprintf(w, "Leadership transferred to %s\n", cmdutil.HexID(id)) },
				JSON:   map[string]any{"leader": cmdutil.HexID(id)},
			})
		},
	})
}

func parseMemberID(s string) (uint64, error) {
	id, err := strconv.ParseUint(strings.TrimSpace(s), 16, 64)
	if err != nil {
		return 0, cmdutil.UsageErrorf("%q is not a member's id: latchkey member list shows them, in hexadecimal", s)
	}
	return id, nil
}

// addedAnswer tells how to start a member that was added: by the environment
// that etcdctl prints, with the addresses that it leaves out, or by a command.
func addedAnswer(name string, added client.Member, all []client.Member) cmdutil.Answer {
	var initial []string
	for _, m := range all {
		known := m.Name
		switch {
		case m.ID == added.ID:
			known = name
		case known == "":
			known = cmdutil.HexID(m.ID).String()
		}
		for _, u := range m.PeerURLs {
			initial = append(initial, known+"="+u)
		}
	}
	cluster, peers := strings.Join(initial, ","), strings.Join(added.PeerURLs, ",")
	client := clientURL(added.PeerURLs[0])
	env := [][2]string{
		{"ETCD_NAME", name}, {"ETCD_INITIAL_CLUSTER", cluster},
		{"ETCD_INITIAL_ADVERTISE_PEER_URLS", peers}, {"ETCD_INITIAL_CLUSTER_STATE", "existing"},
		{"ETCD_LISTEN_PEER_URLS", peers}, {"ETCD_LISTEN_CLIENT_URLS", client}, {"ETCD_ADVERTISE_CLIENT_URLS", client},
	}
	command := []string{
		"latchkey server", "--name=" + name, "--initial-cluster-state=existing", "--initial-cluster=" + cluster,
		"--listen-peer-urls=" + peers, "--initial-advertise-peer-urls=" + peers,
		"--listen-client-urls=" + client, "--advertise-client-urls=" + client,
	}
	r := membersAnswer(all)
	environment := map[string]string{}
	for _, e := range env {
		environment[e[0]] = e[1]
	}
	r.JSON = map[string]any{"id": cmdutil.HexID(added.ID), "learner": added.Learner, "environment": environment, "command": strings.Join(command, " ")}
	r.Simple = func(w *cmdutil.Printer) {
		as := ""
		if added.Learner {
			as = " as learner"
		}
		fmt.Fprintf(w, "Member %s added%s\n\n", cmdutil.HexID(added.ID), as)
		for _, e := range env {
			fmt.Fprintf(w, "%s=%q\n", e[0], e[1])
		}
		fmt.Fprintf(w, "\n%s\n", cmdutil.Printable(strings.Join(command, " ")))
	}
	return r
}

// clientURL is where the clients of a member are likely to find it: on the host
// of its peer URL, at the usual port.
func clientURL(peer string) string {
	u, err := url.Parse(peer)
	if err != nil {
		return "http://" + cmdutil.DefaultEndpoint
	}
	return u.Scheme + "://" + net.JoinHostPort(u.Hostname(), "2379")
}
