package console

import (
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
	"github.com/latchkey-go/latchkey/observe/sampler"
)

// addCluster reports on the members, the alarms and the storage.
func (r *report) addCluster(c clusterPage) {
	if c.Outage != "" {
		r.add(critical, runbookNoLeader, clusterSubject, "%s", c.Outage)
	} else if c.Err != nil {
		r.explain(unseen, runbookNotSeen, clusterSubject, c.Err.Error(), "does not list its members to you")
	}
	if age := time.Since(c.At); age > staleCluster && c.Err == nil {
		r.add(unseen, runbookNotSeen, clusterSubject, "was last asked for its members %s ago", span(age))
	}
	if err := c.Health.Split; err != nil {
		r.explain(critical, runbookNoLeader, clusterSubject, err.Error(), "may be split")
	}
	for _, m := range c.Members {
		r.addCondition(m, c)
		r.addMember(m)
	}
	for _, e := range c.Endpoints {
		if len(c.Members) == 0 && !responds(e.Err) {
			r.add(critical, runbookMemberDown, subject{"Endpoint " + e.Name, link("cluster") + "#endpoints"}, "does not respond")
		}
	}
	if len(c.Members) > 0 {
		r.examined(areaMembers)
	}
	if c.Outage != "" {
		return
	}
	if slices.ContainsFunc(c.Members, func(m memberRow) bool { return m.Err == nil && m.Status.LatchkeyVersion == "" }) {
		r.add(note, runbookNotSeen, subject{"Backups and certificates", link("cluster")}, "are not checked on etcd, or through a gRPC proxy")
	}
	r.addStorage(c.Cluster)
	r.addQuotas(c)
}

// addCondition has a finding for every member that is not sound, so the overview is healthy only if the verdict is.
func (r *report) addCondition(m memberRow, c clusterPage) {
	s := m.subject()
	urls := strings.Join(m.ClientURLs, ", ")
	switch m.Diagnosis.Condition {
	case health.NotStarted:
		r.add(warning, runbookMemberDown, s, "was added and has not started")
	case health.Down, health.Displaced:
		r.add(critical, runbookMemberDown, s, "does not respond at %s", urls)
	case health.NotAsked:
		r.explain(unseen, runbookNotSeen, s, m.Err.Error(), "cannot be asked at %s and may be down: add its address to the console's endpoints", urls)
	case health.Leaderless:
		if c.Outage == "" {
			r.add(critical, runbookNoLeader, s, "has no leader, although the cluster has one")
		}
	case health.Refused:
		if c.Outage == "" {
			r.explain(unseen, runbookNotSeen, s, m.Err.Error(), "responds, but does not tell you its state")
		}
	case health.Expired: // addMember reports each certificate
	case health.Alarmed:
		if len(c.Alarms) == 0 || c.Outage != "" { // or else addStorage reports them
			r.explain(critical, reportedEntry(m.Status), s, m.Diagnosis.Err.Error(), "reports an alarm")
		}
	}
}

// reportedEntry is alarmEntry for the alarms that a status lists as text.
func reportedEntry(s client.Status) runbookEntry {
	if strings.Contains(strings.Join(s.Errors, " "), client.AlarmCorrupt.String()) {
		return alarmEntry(client.AlarmCorrupt)
	}
	return alarmEntry(client.AlarmNoSpace)
}

func (m memberRow) subject() subject { return subject{"Member " + m.Title(), m.Link()} }

// addMember reports on the vote, lag, backups and certificates of a member.
func (r *report) addMember(m memberRow) {
	s := m.subject()
	if m.Learner && m.Diagnosis.Condition != health.NotStarted {
		r.add(warning, runbookLearner, s, "is a learner and has no vote: promote it before you stop another member")
	}
	if m.Lag > memberLag {
		r.add(warning, runbookSlowMember, s, "is %s log entries behind", count(int64(m.Lag)))
	}
	if m.BackupLate && m.Status.LastBackup.IsZero() {
		r.add(warning, runbookBackupLate, s, "has not written a backup yet")
	} else if m.BackupLate {
		r.add(critical, runbookBackupLate, s, "wrote its last backup %s, and should write one every %s", when(m.Status.LastBackup), span(m.Status.BackupInterval))
	}
	for _, c := range m.Certificates {
		if c.Level == note {
			continue
		}
		verb := "expires"
		if time.Until(c.NotAfter) <= 0 {
			verb = "expired"
		}
		r.add(c.Level, runbookCertificate, s, "has a certificate (%s) that %s %s", c.Use, verb, when(c.NotAfter))
	}
}

func (r *report) addStorage(c sampler.Cluster) {
	page := link("cluster") + "#storage"
	if c.AlarmsErr != nil {
		r.explain(unseen, runbookNotSeen, subject{"Alarms", page}, c.AlarmsErr.Error(), "cannot be read")
	}
	for _, a := range c.Alarms {
		r.add(critical, alarmEntry(a.Type), subject{"Alarm " + a.Type.String(), page}, "is raised on member %x", a.Member)
	}
	r.examined(areaAlarms)

	switch u := c.Usage; {
	case c.UsageErr != nil:
		r.explain(unseen, runbookNotSeen, subject{"Storage", page}, c.UsageErr.Error(), "cannot be read")
	case u.Quota == 0:
		r.add(note, runbookNotSeen, subject{"Storage", page}, "is not checked: the server reports no quota")
	case float64(u.Used) > quotaWarning*float64(u.Quota):
		r.add(critical, runbookStoreFull, subject{"Storage", page}, "is %d%% full: delete keys or raise the quota", 100*u.Used/u.Quota)
	}
	if f := forecastOf(c); f.urgent() {
		r.add(warning, runbookStoreFull, subject{"Storage", page}, "will be full in %s at the present rate of %s a minute", span(f.FullIn), size(f.PerMinute))
	}
	r.examined(areaStorage)
}

func alarmEntry(t client.AlarmType) runbookEntry {
	if t == client.AlarmNoSpace {
		return runbookStoreFull
	}
	return runbookCorruption
}
