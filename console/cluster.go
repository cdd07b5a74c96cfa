package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

// The thresholds for members; the package comment lists them. Those of backups and certificates
// are the ones in deploy/prometheus/alerts.yaml.
const (
	quotaWarning        = 0.8
	memberLag           = 1000
	backupIntervals     = 2
	backupAgeMin        = 5 * time.Second
	certificateWarning  = 14 * 24 * time.Hour
	certificateCritical = 2 * 24 * time.Hour
	staleCluster        = 30 * time.Second
)

// The roles of a member that are no roles in raft.
const (
	roleDown       = "down"
	roleNoLeader   = "no leader"
	roleNotStarted = "not started"
	roleUnknown    = "unknown"
)

var clusterSubject = subject{"Cluster", link("cluster")}

// clusterPage is the state of the members, for their page and for the overview.
type clusterPage struct {
	sampler.Cluster
	Members   []memberRow
	Up        int
	Health    health.Verdict
	LeaderRow memberRow
	// Outage says why the cluster cannot be read, and Err is the error. Then only Members and Endpoints are known.
	Outage string
	Err    error
}

type memberRow struct {
	sampler.Member
	Diagnosis    health.Diagnosis
	Role         string
	BackupLate   bool
	Certificates []certificateRow
}

type certificateRow struct {
	client.CertificateExpiry
	Level level // note while it is far from its end
}

func (v *visitor) cluster(ctx context.Context, _ request) (clusterPage, error) {
	return newClusterPage(v.sampler.Cluster(ctx)), nil
}

// outage renders the overview or the members' page for a visitor who cannot be identified,
// because the cluster is unreachable with err. It tells only what responds and has a
// leader, and not even the members' names once authentication is known to be on.
func (vs *visitors) outage(ctx context.Context, r request, err error) view {
	known, _ := vs.members.Get(ctx, checkEvery, func() (sampler.Cluster, error) { return sampler.ReadCluster(vs.ctx, vs.base) })
	vs.mu.Lock()
	if vs.authEnabled || vs.conf.RequireLogin {
		known.Members = nil
	}
	vs.mu.Unlock()
	public := sampler.Cluster{Leader: known.Leader, At: known.At}
	for _, m := range known.Members {
		status := client.Status{MemberID: m.Status.MemberID, Leader: m.Status.Leader}
		public.Members = append(public.Members, sampler.Member{Member: m.Member, Status: status, Err: m.Err})
	}
	for _, e := range known.Endpoints {
		public.Endpoints = append(public.Endpoints, sampler.Endpoint{Name: e.Name, Status: client.Status{Leader: e.Status.Leader}, Err: e.Err})
	}
	out, state := problemView(err), newClusterPage(public, err)
	if r.Page == "" {
		out.Body = mustRender("page-", pageData[overviewPage]{r, newOverview(state).finish(r)})
	} else {
		out.Body = mustRender("page-cluster", pageData[clusterPage]{r, state})
	}
	return out
}

func newClusterPage(c sampler.Cluster, err error) clusterPage {
	var observations []health.Observation
	for _, m := range c.Members {
		observations = append(observations, health.Observation{Member: m.Member, Response: health.Response{Status: m.Status, Err: m.Err}})
	}
	out := clusterPage{Cluster: c, Err: err, Health: health.Judge(observations, time.Now())}
	for i, m := range c.Members {
		row := newMemberRow(m, out.Health.Members[i], c)
		if row.Role == "leader" {
			out.LeaderRow = row
		}
		if responds(m.Err) {
			out.Up++
		}
		out.Members = append(out.Members, row)
	}
	if err != nil && !errors.Is(err, client.ErrPermissionDenied) {
		out.Outage = out.whyUnreadable()
	}
	return out
}

// responds reports whether the result of a status request came from a running member.
func responds(err error) bool {
	return err == nil || health.IsRefusal(err) || errors.Is(err, client.ErrNoLeader)
}

func newMemberRow(m sampler.Member, d health.Diagnosis, c sampler.Cluster) memberRow {
	row := memberRow{Member: m, Diagnosis: d, Role: "follower"}
	switch {
	case d.Condition == health.NotStarted:
		row.Role = roleNotStarted
	case d.Condition == health.Leaderless:
		row.Role = roleNoLeader
	case d.Condition.Absent():
		row.Role = roleDown
	case m.ID == c.Leader:
		row.Role = "leader"
	case m.Err != nil:
		row.Role = roleUnknown
	case m.Learner:
		row.Role = "learner"
	}
	st := m.Status
	row.BackupLate = st.BackupInterval > 0 && c.At.Sub(st.LastBackup) > max(backupIntervals*st.BackupInterval, backupAgeMin)
	for _, expiry := range st.Certificates {
		certificate := certificateRow{expiry, note}
		if left := time.Until(expiry.NotAfter); left < certificateCritical {
			certificate.Level = critical
		} else if left < certificateWarning {
			certificate.Level = warning
		}
		row.Certificates = append(row.Certificates, certificate)
	}
	return row
}

// whyUnreadable completes a sentence that begins with "Cluster".
func (c clusterPage) whyUnreadable() string {
	switch {
	case c.Up == 0 && !slices.ContainsFunc(c.Endpoints, func(e sampler.Endpoint) bool { return responds(e.Err) }):
		return "cannot be reached: no member responds"
	case c.Health.QuorumLost():
		return fmt.Sprintf("has lost its quorum, with %d of %d voting members down", c.Health.AbsentVoters, c.Health.Voters)
	case c.Leader == 0 && !slices.ContainsFunc(c.Endpoints, func(e sampler.Endpoint) bool { return e.Status.Leader != 0 }):
		return "has no leader: it has lost its quorum, or an election is under way"
	}
	return "cannot be read"
}

// Title returns the member's name, or its id while it has none.
func (m memberRow) Title() string { return cmp.Or(m.Name, fmt.Sprintf("%x", m.ID)) }

// Link returns the link to the member's part of the cluster page.
func (m memberRow) Link() string { return fmt.Sprintf("%s#member-%x", link("cluster"), m.ID) }
