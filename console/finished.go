package console

import (
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/cmdline"
)

// keepFlags is the setting that the console suggests. etcd lists a larger record slowly.
const keepFlags = "--age=24h --jobs=10000"

// KeepCommand returns the command that makes the queue keep its finished jobs.
func (p queuePage) KeepCommand() string {
	if strings.HasPrefix(p.Name, "-") { // the name follows "--", and no flag can
		return cmdline.Latchkey(p.namespace, "queue keep "+keepFlags, p.Name)
	}
	return cmdline.Latchkey(p.namespace, "queue keep", p.Name) + " " + keepFlags
}

// Finished reports whether the job has left its queue. No action applies to it then.
func (j jobView) Finished() bool { return !j.Ended.IsZero() }

// Took returns the duration of a finished job's last attempt, or nothing if that is not known.
func (j jobView) Took() string {
	if !j.Finished() || j.Started.IsZero() {
		return ""
	}
	took := max(j.Ended.Sub(j.Started), 0)
	if took < time.Minute {
		return took.String()
	}
	return span(took)
}

// OnlyResult reports whether nothing is kept of a finished job except its outcome.
func (j jobView) OnlyResult() bool { return j.Finished() && j.Enqueued.Unix() <= 0 }
