package attempt

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestStalledSince(t *testing.T) {
	now := time.Unix(1e9, 0)
	ago := func(minutes time.Duration) time.Time { return now.Add(-minutes * time.Minute) }
	var never time.Time
	for name, c := range map[string]struct {
		succeeded time.Time
		pending   []Pending
		want      time.Time
	}{
		"idle":                          {ago(60), nil, never},
		"new work after a long pause":   {ago(60), []Pending{{Since: ago(4)}}, never},
		"old work and a recent success": {ago(4), []Pending{{Since: ago(60)}}, never},
		"successes are not known":       {never, []Pending{{Since: ago(60)}}, never},
		"a clock is ahead":              {ago(-60), []Pending{{Since: ago(60)}}, never},
		"exactly five minutes":          {ago(5), []Pending{{Since: ago(5)}}, ago(5)},
		"since the oldest work":         {ago(60), []Pending{{Since: ago(1)}, {Since: ago(9)}, {Since: ago(6)}}, ago(9)},
		"since the last success":        {ago(7), []Pending{{Since: ago(60)}}, ago(7)},
		"a short timeout":               {ago(60), []Pending{{Since: ago(9), Timeout: StallAfter}}, ago(9)},
		"behind a long job":             {ago(60), []Pending{{Since: ago(50)}, {Since: ago(40), Timeout: time.Hour}}, never},
		"a long job's retry":            {ago(90), []Pending{{Since: ago(80), Timeout: time.Hour, Postponed: ago(59)}}, never},
		"a long job that never ends":    {ago(90), []Pending{{Since: ago(80), Timeout: time.Hour, Postponed: ago(60)}}, ago(80)},
		"a long retry after a success":  {ago(9), []Pending{{Since: ago(80), Timeout: time.Hour, Postponed: ago(80)}}, never},
		"long jobs that fail in turn":   {ago(90), []Pending{{Since: ago(60), Postponed: ago(60)}, {Since: ago(80), Timeout: time.Hour}}, ago(80)},
		"a start beside a long job":     {ago(60), []Pending{{Since: ago(9), Timeout: time.Hour}, {Since: ago(9), Started: ago(4)}}, never},
		"a hang beside a long job":      {ago(60), []Pending{{Since: ago(9), Timeout: time.Hour}, {Since: ago(9), Started: ago(5)}}, ago(9)},
	} {
		assert.Equal(t, c.want, StalledSince(now, c.succeeded, c.pending), name)
	}
}

func TestBurialsAsAStall(t *testing.T) {
	now := time.Unix(1e9, 0)
	ago := func(minutes time.Duration) time.Time { return now.Add(-minutes * time.Minute) }
	var never time.Time
	for name, c := range map[string]struct {
		succeeded time.Time
		burials   Burials
		pending   []Pending
		want      time.Time
	}{
		"none":                   {ago(60), Burials{}, nil, never},
		"one":                    {ago(60), Burials{Since: ago(9), Last: ago(1)}, nil, never},
		"one, and new work":      {ago(60), Burials{Since: ago(9), Last: ago(9)}, []Pending{{Since: ago(1)}}, never},
		"a burst":                {ago(60), Burials{Since: ago(9), Last: ago(5), Several: true}, nil, never},
		"for five minutes":       {ago(60), Burials{Since: ago(9), Last: ago(4), Several: true}, nil, ago(9)},
		"since the last success": {ago(7), Burials{Since: ago(60), Last: ago(1), Several: true}, nil, ago(7)},
		"a burst of old work":    {ago(7), Burials{Since: ago(60), Last: ago(6), Several: true}, nil, never},
		"a pause":                {ago(60), Burials{Since: ago(50), Last: ago(14), Several: true}, nil, ago(50)},
		"idle again":             {ago(60), Burials{Since: ago(50), Last: ago(15), Several: true}, nil, never},
		"beside a long job":      {ago(60), Burials{Since: ago(9), Last: ago(1), Several: true}, []Pending{{Since: ago(40), Timeout: time.Hour}}, never},
	} {
		pending := append(c.burials.Pending(now, c.succeeded), c.pending...)
		assert.Equal(t, c.want, StalledSince(now, c.succeeded, pending), name)
	}
}
