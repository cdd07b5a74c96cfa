package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

const memberReplaceLong = `Replace a member that has lost its data. The command checks that the other members are a quorum, removes the member,
adds a learner at the same peer URLs, waits until that has started and caught up, and promotes it. Before or meanwhile,
start the member with an empty data directory and its settings unchanged, provided that its --initial-cluster lists
another member that runs. One that founded the cluster alone needs that list first, or it may found a second cluster.

Repeating the command resumes it: until it has finished, the key latchkey.replace/NAME holds the peer URLs. A voter that
runs is left as it is: stop it first to replace it. A learner is promoted if it runs, and replaced if not. A name that
the cluster does not have needs --peer-urls, and is only added and promoted. A member that never got as far as to have
a name is replaced by its id.`

const (
	// replacePoll is the pause before a replacement looks at the members again.
	replacePoll = 200 * time.Millisecond
	// idDigitsMin is the length from which a hexadecimal name is an id. Ids are random, and have 16 digits.
	idDigitsMin = 12
	// changePatience is how long a refused change is repeated. Members count as healthy 5 s after they connect.
	changePatience = 20 * time.Second
	// While the new member has no name, a replacement asks every startCheckInterval whether it runs. A member that does
	// not respond delays the promotion by startCheckTimeout at most.
	startCheckInterval = 5 * time.Second
	startCheckTimeout  = time.Second
)

func (a *app) memberReplace() *cobra.Command {
	var urls []string
	c := &cobra.Command{
		Use:     "replace NAME",
		Short:   "replace a member that has lost its data",
		Long:    memberReplaceLong,
		Example: "  latchkey member replace n3\n  latchkey member replace n3 --peer-urls=http://10.0.0.9:2380",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if args[0] == "" {
				return cmdutil.UsageErrorf("NAME is empty: latchkey member list shows the names")
			}
			if i := slices.IndexFunc(urls, isBadPeerURL); i >= 0 {
				return cmdutil.UsageErrorf("--peer-urls %q is not of the form http://HOST:PORT or https://HOST:PORT", urls[i])
			}
			a.IgnoreNamespace() // a later run must find the record
			return a.WithClient(func(cl *client.Client) error {
				const step = "replacing the member"
				stop := a.ShowStep(c.Context(), step)
				notef := func(format string, args ...any) { // on a line of its own
					stop()
					a.Notef(format, args...)
					stop = a.ShowStep(c.Context(), step)
				}
				r := &replacement{
					cluster: cl, records: clusterRecords{cl}, responding: a.respondingMembers, connected: a.isConnected,
					notef: notef, name: args[0], urls: urls,
				}
				done, err := r.run(c.Context())
				stop()
				if err != nil {
					if c.Context().Err() != nil {
						a.Notef("the replacement is not finished: run the same command again")
					}
					return err
				}
				answer := membersAnswer(done.members)
				answer.Simple = cmdutil.Lines("Member %s (%s) %s", cmdutil.HexID(done.id), r.name, done.outcome)
				return a.Print(answer)
			})
		},
	}
	cmdutil.ListVar(c.Flags(), &urls, "peer-urls", nil, "the new member's peer URLs, URL,... (default the old member's)")
	return a.AddGlobals(c)
}

// isBadPeerURL finds what the cluster would refuse only after the old member is gone.
func isBadPeerURL(raw string) bool {
	u, err := url.Parse(raw)
	if err != nil {
		return true
	}
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		return u.Opaque+u.Host+u.Path == ""
	}
	_, _, err = net.SplitHostPort(u.Host)
	return err != nil || u.Path != "" || u.Scheme != "http" && u.Scheme != "https"
}

// respondingMembers returns the ids of the members that respond and have a leader, at their client URLs or the endpoints,
// and of those to which such a member is connected: this process may not reach or log in to all that run.
func (a *app) respondingMembers(ctx context.Context, members []client.Member) (ids []uint64) {
	endpoints := slices.Clone(a.Endpoints)
	for _, m := range members {
		endpoints = append(endpoints, m.ClientURLs...)
	}
	var reached []string
	for _, status := range a.respondingStatuses(ctx, endpoints, members) {
		reached = append(reached, status.Endpoint)
	}
	// They are asked again, because they have had the time of the first round to notice a member that has just hung.
	for _, status := range a.respondingStatuses(ctx, reached, members) {
		ids = append(ids, status.MemberID)
		ids = append(ids, status.Connected...)
	}
	return ids
}

// isConnected reports whether a member at one of the endpoints is connected to the member with the id.
func (a *app) isConnected(ctx context.Context, id uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, startCheckTimeout)
	defer cancel()
	statuses := a.respondingStatuses(ctx, a.Endpoints, nil)
	return slices.ContainsFunc(statuses, func(s client.Status) bool { return slices.Contains(s.Connected, id) })
}

// respondingStatuses asks all endpoints at once, and leaves out those that do not respond.
func (a *app) respondingStatuses(ctx context.Context, endpoints []string, members []client.Member) []client.Status {
	statuses := make([]client.Status, len(endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range endpoints {
		asking.Go(func() {
			statuses[i] = a.respondingStatus(ctx, endpoint, members)
			statuses[i].Endpoint = endpoint
		})
	}
	asking.Wait()
	return slices.DeleteFunc(statuses, func(s client.Status) bool { return s.MemberID == 0 })
}

// respondingStatus returns the zero Status if the endpoint fails or has no leader. A learner serves no login, so its
// refusal counts as the response of the learner that has this client URL.
func (a *app) respondingStatus(ctx context.Context, endpoint string, members []client.Member) (status client.Status) {
	err := a.WithEndpoint(endpoint, func(cl *client.Client) (err error) {
		status, err = cl.Status(ctx, endpoint)
		return err
	})
	if status.Leader != 0 {
		return status
	}
	i := slices.IndexFunc(members, func(m client.Member) bool { return m.Learner && slices.Contains(m.ClientURLs, endpoint) })
	if i >= 0 && errors.Is(err, symptom.ErrLearner) {
		return client.Status{MemberID: members[i].ID}
	}
	return client.Status{}
}

// memberChanger is what a replacement needs of a client.
type memberChanger interface {
	Members(ctx context.Context) ([]client.Member, error)
	AddMember(ctx context.Context, peerURLs []string, learner bool) (client.Member, []client.Member, error)
	RemoveMember(ctx context.Context, id uint64) ([]client.Member, error)
	PromoteMember(ctx context.Context, id uint64) ([]client.Member, error)
}

// replacement is one run of `member replace`. The member list says how far an earlier run has come.
type replacement struct {
	cluster    memberChanger
	records    recordStore
	responding func(context.Context, []client.Member) []uint64
	connected  func(ctx context.Context, id uint64) bool
	notef      func(format string, args ...any)
	name       string   // or the id of an unstarted member
	urls       []string // of the new member; empty for those of the old one
}

// replaced is the result of a replacement.
type replaced struct {
	id      uint64 // of the voter that has the name now
	outcome string
	members []client.Member
}

func (r *replacement) run(ctx context.Context) (replaced, error) {
	done, err := r.replace(ctx)
	if err != nil {
		return replaced{}, err
	}
	r.removeRecords(context.WithoutCancel(ctx))
	return done, nil
}

func (r *replacement) replace(ctx context.Context) (replaced, error) {
	members, err := r.cluster.Members(ctx)
	if err != nil {
		return replaced{}, err
	}
	resumed := r.resume(ctx, members)
	if i := slices.IndexFunc(members, r.sharesURL); resumed && i >= 0 && r.id() != 0 { // the new member may have any name
		return r.promote(ctx, members[i].ID, members)
	}
	m, err := r.find(members)
	if err != nil {
		return replaced{}, err
	}
	if len(r.urls) == 0 {
		r.urls = m.PeerURLs
	}
	if m.ID != 0 && m.Name == "" && m.ID != r.id() { // added, and not started yet
		r.notef("if it exits because it has lost data, run: latchkey member replace %s", cmdutil.HexID(m.ID))
		return r.promote(ctx, m.ID, members)
	}
	responding := r.responding(ctx, members)
	switch {
	case ctx.Err() != nil:
		return replaced{}, context.Cause(ctx)
	case !slices.Contains(responding, m.ID):
	case !r.sharesURL(m):
		return replaced{}, fmt.Errorf("member %s runs at %s: stop it first", r.name, strings.Join(m.PeerURLs, ","))
	case m.Learner:
		return r.promote(ctx, m.ID, members)
	default:
		return replaced{m.ID, "is running and was not replaced; to replace it, stop it first", members}, nil
	}
	if err := checkOthers(members, m.ID, responding); err != nil {
		return replaced{}, err
	}
	toResume := fmt.Sprintf("to resume, run: latchkey member replace %s --peer-urls=%s", r.name, strings.Join(r.urls, ","))
	err = r.records.save(ctx, r.name, r.urls)
	if ctx.Err() != nil {
		return replaced{}, context.Cause(ctx)
	}
	if err != nil { // a store that is full or has an alarm must still get its member back
		r.notef("continuing without a record of the peer URLs (%s); %s", cmdutil.MessageOf(err), toResume)
	}
	// A signal does not separate the removal from the addition: a learner shows that the replacement is not finished.
	id, err := r.exchange(context.WithoutCancel(ctx), m)
	if err != nil {
		return replaced{}, fmt.Errorf("%w; %s", err, toResume)
	}
	return r.promote(ctx, id, members)
}

// resume reports whether an earlier run has removed the member, and then takes the peer URLs from that run's record.
// The member list and --peer-urls win over a record, which may be left from a replacement that was finished by hand.
func (r *replacement) resume(ctx context.Context, members []client.Member) bool {
	if slices.ContainsFunc(members, func(m client.Member) bool { return m.Name == r.name || m.ID == r.id() }) {
		return false
	}
	records, err := r.records.load(ctx)
	if err != nil {
		r.notef("cannot look for an interrupted replacement: %s", cmdutil.MessageOf(err))
	}
	urls, found := records[r.name]
	if len(r.urls) == 0 {
		r.urls = urls
	}
	return found && slices.Equal(r.urls, urls)
}

// removeRecords deletes the records of a finished replacement, which may have begun under the member's name or an id.
// Errors are ignored: a record that stays never causes a removal.
func (r *replacement) removeRecords(ctx context.Context) {
	records, _ := r.records.load(ctx)
	for name, urls := range records {
		if name == r.name || slices.Equal(urls, r.urls) {
			_ = r.records.remove(ctx, name)
		}
	}
}

// id returns the member id that was given in place of a name, or 0. Short names such as "a" are hexadecimal too.
func (r *replacement) id() uint64 {
	id, err := parseMemberID(r.name)
	if err != nil || len(r.name) < idDigitsMin {
		return 0
	}
	return id
}

func (r *replacement) sharesURL(m client.Member) bool {
	return slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(r.urls, u) })
}

// find returns the member with the name, or the unstarted one that is to get it. It returns the zero Member if there is
// neither, and the peer URLs are given.
func (r *replacement) find(members []client.Member) (client.Member, error) {
	var named, unstarted []client.Member
	for _, m := range members {
		switch {
		case m.Name == "" && m.ID == r.id():
			return m, nil
		case m.Name == r.name:
			named = append(named, m)
		case m.Name == "" && (len(r.urls) == 0 || r.sharesURL(m)):
			unstarted = append(unstarted, m)
		case r.sharesURL(m):
			return client.Member{}, fmt.Errorf("member %s has the peer URLs %s: choose others", m.Name, strings.Join(m.PeerURLs, ","))
		}
	}
	switch {
	case len(named) > 1:
		return client.Member{}, fmt.Errorf("%d members are named %q: use latchkey member remove with an id", len(named), r.name)
	case len(named) == 1 && len(unstarted) > 0 && len(r.urls) > 0:
		return client.Member{}, fmt.Errorf("the unstarted member %s has these peer URLs: remove it first", cmdutil.HexID(unstarted[0].ID))
	case len(named) == 1:
		return named[0], nil
	case len(unstarted) == 1:
		return unstarted[0], nil
	case len(r.urls) == 0:
		return client.Member{}, fmt.Errorf("no member is named %q: latchkey member list shows the names; if it was removed, pass its --peer-urls", r.name)
	}
	return client.Member{}, nil
}

// checkOthers refuses a replacement that could not finish, or would leave the cluster without a quorum.
func checkOthers(members []client.Member, old uint64, responding []uint64) error {
	var voters int
	var silent []string
	for _, m := range members {
		switch {
		case m.ID == old:
		case m.Learner:
			return fmt.Errorf("member %s is a learner at %s: run latchkey member promote or latchkey member remove for it first",
				cmdutil.HexID(m.ID), strings.Join(m.PeerURLs, ","))
		default:
			voters++
			if !slices.Contains(responding, m.ID) {
				silent = append(silent, fmt.Sprintf("%s (%s)", cmdutil.HexID(m.ID), m.Name))
			}
		}
	}
	if voters == 0 {
		return errors.New("the only voting member cannot be replaced: restore a snapshot")
	}
	// The cluster accepts an addition only if the members that run are a quorum even with one more voter.
	if needed := min(voters, (voters+1)/2+1); voters-len(silent) < needed {
		return fmt.Errorf("%d of the other %d voters must run, but there is no response from %s; if they run, name them in --endpoints",
			needed, voters, strings.Join(silent, ", "))
	}
	return nil
}

// exchange removes the old member, unless that is zero, adds a learner, and returns its id.
func (r *replacement) exchange(ctx context.Context, old client.Member) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, changePatience)
	defer cancel()
	for {
		id, err := r.tryExchange(ctx, old)
		if !errclass.Outage.Has(err) || !backoff.Sleep(ctx, replacePoll) {
			return id, err
		}
	}
}

// tryExchange makes the changes that the member list does not show yet.
func (r *replacement) tryExchange(ctx context.Context, old client.Member) (uint64, error) {
	members, err := r.cluster.Members(ctx)
	if err != nil {
		return 0, err
	}
	if i := indexOfMember(members, old.ID); i >= 0 {
		if members[i].Name != old.Name || members[i].Learner != old.Learner { // it has started or was promoted meanwhile, so it runs
			return old.ID, nil
		}
		if members, err = r.cluster.RemoveMember(ctx, old.ID); err != nil {
			return 0, err
		}
		r.notef("removed member %s (%s) at %s", cmdutil.HexID(old.ID), r.name, strings.Join(old.PeerURLs, ","))
	}
	if i := slices.IndexFunc(members, r.sharesURL); i >= 0 {
		return members[i].ID, nil
	}
	added, _, err := r.cluster.AddMember(ctx, r.urls, true)
	return added.ID, err
}

// promote waits until the new member has started and caught up, and makes it a voter.
func (r *replacement) promote(ctx context.Context, id uint64, members []client.Member) (replaced, error) {
	r.notef("waiting for member %s at %s: start it with an empty data directory, and with an --initial-cluster that lists itself and %s",
		cmdutil.HexID(id), strings.Join(r.urls, ","), r.others(members))
	noted := ""
	checked := time.Now()
	for {
		members, err := r.tryPromote(ctx, id)
		if errors.Is(err, errNotStarted) && time.Since(checked) >= startCheckInterval {
			checked = time.Now()
			if r.connected(ctx, id) {
				err = errNoData
			}
		}
		switch {
		case err == nil:
			return replaced{id, "has joined as a voter", members}, nil
		case ctx.Err() != nil, errors.Is(err, errNotStarted):
		case !errclass.Outage.Has(err) && !isBehind(err):
			return replaced{}, err
		case err.Error() != noted:
			noted = err.Error()
			r.notef("still waiting: %s", cmdutil.MessageOf(err))
		}
		if !backoff.Sleep(ctx, replacePoll) {
			return replaced{}, context.Cause(ctx)
		}
	}
}

// others returns the members that stay, in the form of --initial-cluster.
func (r *replacement) others(members []client.Member) string {
	var parts []string
	for _, m := range members {
		if m.Name == "" || m.Name == r.name {
			continue
		}
		for _, u := range m.PeerURLs {
			parts = append(parts, m.Name+"="+u)
		}
	}
	return strings.Join(parts, ",")
}

// A new member gets its name only when it has the cluster's data, so the member list does not tell these two apart.
var (
	errNotStarted = errors.New("the member has not started")
	errNoData     = errors.New("the member has started, but does not have the leader's snapshot yet; " +
		"if that lasts, read its log and check its free disk space")
)

// isBehind reports whether the error says that the new member has not caught up.
func isBehind(err error) bool {
	return errors.Is(err, errNoData) || errors.Is(err, client.ErrNotSupported)
}

func (r *replacement) tryPromote(ctx context.Context, id uint64) ([]client.Member, error) {
	members, err := r.cluster.Members(ctx)
	if err != nil {
		return nil, err
	}
	i := indexOfMember(members, id)
	switch {
	case i < 0:
		return nil, fmt.Errorf("member %s was removed meanwhile", cmdutil.HexID(id))
	case members[i].Name == "":
		return nil, errNotStarted
	case members[i].Name != r.name && r.id() == 0:
		return nil, fmt.Errorf("member %s has started as %q, not as %q, and was not promoted", cmdutil.HexID(id), members[i].Name, r.name)
	case !members[i].Learner:
		return members, nil
	}
	return r.cluster.PromoteMember(ctx, id)
}

func indexOfMember(members []client.Member, id uint64) int {
	return slices.IndexFunc(members, func(m client.Member) bool { return m.ID == id })
}
