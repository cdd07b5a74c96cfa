// Package health judges a cluster by the responses of its members. The console and the health commands make their own
// requests, and share this verdict. It has no clock and no I/O.
package health

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// ErrNotAsked is the error of a [Response] for which no request could be sent.
var ErrNotAsked = errors.New("member is not among the client's endpoints")

// Response is the result of a status request.
type Response struct {
	Status client.Status
	Err    error // why there is no Status
}

// Condition is what a response says about a member.
type Condition int

// The conditions of a member.
const (
	Sound      Condition = iota // it responds with its own id, and has a leader and no alarm
	NotStarted                  // it was added and has never run
	Down                        // it does not respond
	Displaced                   // another member responds at its address
	Leaderless                  // it responds and has no leader
	Alarmed                     // it reports an alarm
	Expired                     // its peer certificate has expired: open connections work, but no new ones
	Refused                     // its address responds, but the caller may not read the status
	NotAsked                    // it may be up or down
)

// Healthy reports whether the member serves and has shown no fault. Some releases of etcd give their status only to
// root, so a refusal is none; the caller has to say that the id and the alarms were not checked.
func (c Condition) Healthy() bool { return c == Sound || c == Refused }

// Absent reports whether the member is known not to respond.
func (c Condition) Absent() bool { return c == NotStarted || c == Down || c == Displaced }

// Diagnosis is the condition of a member, with the reason unless it is [Sound].
type Diagnosis struct {
	Condition Condition
	Err       error
}

// Cluster is what a diagnosis depends on besides the member.
type Cluster struct {
	Size int // the number of members, with learners
	Now  time.Time
}

// Diagnose judges a member by one response from an address of it. A status lists the alarms that affect its member.
func (c Cluster) Diagnose(m client.Member, r Response) Diagnosis {
	switch {
	case r.Err != nil && (m.Name == "" || len(m.ClientURLs) == 0):
		return Diagnosis{NotStarted, errors.New("it has not started yet")}
	case errors.Is(r.Err, ErrNotAsked):
		return Diagnosis{NotAsked, r.Err}
	case errors.Is(r.Err, client.ErrNoLeader):
		return Diagnosis{Leaderless, r.Err}
	case IsRefusal(r.Err), m.Learner && errors.Is(r.Err, client.ErrNotSupported): // a learner serves no login
		return Diagnosis{Refused, fmt.Errorf("its id and alarms cannot be read: %w", r.Err)}
	case r.Err != nil:
		return Diagnosis{Down, r.Err}
	case r.Status.MemberID != m.ID:
		return Diagnosis{Displaced, fmt.Errorf("the address leads to member %016x, not %016x", r.Status.MemberID, m.ID)}
	case r.Status.Leader == 0:
		return Diagnosis{Leaderless, client.ErrNoLeader}
	case len(r.Status.Errors) > 0:
		return Diagnosis{Alarmed, Reported(r.Status)}
	}
	if err := c.checkPeerCertificates(m, r.Status); err != nil {
		return Diagnosis{Expired, err}
	}
	return Diagnosis{Condition: Sound}
}

// checkPeerCertificates returns an error if a certificate that the member shows to its peers has expired.
func (c Cluster) checkPeerCertificates(m client.Member, s client.Status) error {
	isPlain := func(url string) bool { return strings.HasPrefix(url, "http:") || strings.HasPrefix(url, "unix:") }
	if c.Size == 1 || slices.ContainsFunc(m.PeerURLs, isPlain) {
		return nil
	}
	for _, cert := range s.Certificates {
		isOwn := cert.Use == "members" || cert.Use == "members-outgoing" // an expired CA may be an unused one of several
		if isOwn && c.Now.After(cert.NotAfter) {
			return fmt.Errorf("its peer certificate expired at %s: replace the file before any member restarts",
				cert.NotAfter.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// IsRefusal reports whether an error means that a running member demands a login or a permission.
func IsRefusal(err error) bool {
	return errors.Is(err, client.ErrPermissionDenied) || errors.Is(err, client.ErrUnauthenticated)
}

// Reported returns the errors in a status as one, or nil if it has none.
func Reported(s client.Status) error {
	if len(s.Errors) == 0 {
		return nil
	}
	return errors.New(strings.Join(s.Errors, "; "))
}

// Grade is the verdict in one word.
type Grade string

// Learners do not count for a majority.
const (
	Healthy   Grade = "healthy"   // every member is healthy
	Degraded  Grade = "degraded"  // a majority of the voters is
	Unhealthy Grade = "unhealthy" // no majority is, or the cluster is split
)

// Observation is a member of the member list, with the response that it is judged by.
type Observation struct {
	Member client.Member
	Response
}

// Verdict is the health of a cluster.
type Verdict struct {
	Grade   Grade
	Members []Diagnosis // in the order of the observations
	Split   error       // the result of [CheckOneCluster]

	Voters, HealthyVoters, AbsentVoters int

	workingVoters int // see [Cluster.works]

	// Upgrade says what is left of an upgrade, if anything is. It does not affect the grade.
	Upgrade string
}

// FailureTolerance returns how many of the working voters can fail while the rest are a majority.
func (v Verdict) FailureTolerance() int {
	if v.Split != nil {
		return 0
	}
	return max(0, v.workingVoters-(v.Voters/2+1))
}

// works reports whether a member is healthy apart from a full store, which does not keep it from voting and replicating.
func (c Cluster) works(o Observation) bool {
	isNoSpace := func(alarm string) bool { return strings.Contains(alarm, client.AlarmNoSpace.String()) }
	o.Status.Errors = slices.DeleteFunc(slices.Clone(o.Status.Errors), isNoSpace)
	return c.Diagnose(o.Member, o.Response).Condition.Healthy()
}

// QuorumLost reports whether the voters that may be running are no majority.
func (v Verdict) QuorumLost() bool { return v.Voters > 0 && 2*(v.Voters-v.AbsentVoters) <= v.Voters }

// Judge returns the verdict on a cluster, given one observation for each of its members.
func Judge(members []Observation, now time.Time) Verdict {
	cluster := Cluster{Size: len(members), Now: now}
	var v Verdict
	var statuses []client.Status
	healthy := 0
	for _, m := range members {
		d := cluster.Diagnose(m.Member, m.Response)
		v.Members = append(v.Members, d)
		if m.Err == nil {
			statuses = append(statuses, m.Status)
		}
		if d.Condition.Healthy() {
			healthy++
		}
		if m.Member.Learner {
			continue
		}
		v.Voters++
		if cluster.works(m) {
			v.workingVoters++
		}
		if d.Condition.Healthy() {
			v.HealthyVoters++
		} else if d.Condition.Absent() {
			v.AbsentVoters++
		}
	}
	v.Upgrade = unfinishedUpgrade(statuses)
	v.Split = CheckOneCluster(statuses)
	switch {
	case v.Split != nil, 2*v.HealthyVoters <= v.Voters:
		v.Grade = Unhealthy
	case healthy < len(members):
		v.Grade = Degraded
	default:
		v.Grade = Healthy
	}
	return v
}

// CheckOneCluster returns an error if the endpoints belong to several clusters, or several of them claim to lead. Each of
// them may look healthy, while clients see different data depending on where they connect.
func CheckOneCluster(statuses []client.Status) error {
	clusters := make(map[uint64][]string)
	leaders := make(map[uint64][]string)
	for _, s := range statuses {
		clusters[s.ClusterID] = append(clusters[s.ClusterID], s.Endpoint)
		if s.Leader != 0 && s.Leader == s.MemberID {
			leaders[s.MemberID] = append(leaders[s.MemberID], s.Endpoint)
		}
	}
	switch {
	case len(clusters) > 1:
		return fmt.Errorf("the endpoints belong to %d different clusters: %s; compare their `latchkey member list`", len(clusters), listByID(clusters))
	case len(leaders) > 1:
		return fmt.Errorf("%d members claim to be the leader: %s; unless an election was under way, the cluster is split", len(leaders), listByID(leaders))
	}
	return nil
}

func listByID(endpoints map[uint64][]string) string {
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(endpoints)) {
		parts = append(parts, fmt.Sprintf("%016x at %s", id, strings.Join(endpoints[id], ",")))
	}
	return strings.Join(parts, ", ")
}
