package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestReplaysBesideEarlierReleases(t *testing.T) {
	const placed = `{"after":"10.0"}`
	for name, tc := range map[string]struct {
		placement string
		redriven  client.Revision
		buried    string
		want      bool
	}{
		"old redrive before the seek":          {placement: placed, redriven: 40, want: true},
		"old redrive after the seek":           {placement: placed, redriven: 60},
		"old redrive keeps an outdated header": {placement: placed, redriven: 60, buried: "15"},
		"new redrive after the seek":           {placement: placed, redriven: 60, buried: "30", want: true},
		"old seek":                             {placement: "{}", redriven: 40, buried: "30"},
	} {
		p := parsePlacement([]client.KV{{Value: []byte(tc.placement), ModRevision: 50}}, nil)
		header := map[string]string{HeaderGroup: "g", HeaderOrigin: "20.0", HeaderBuried: tc.buried}
		require.Equal(t, tc.want, p.Replays(&Message{Offset: Offset{Revision: tc.redriven}, Header: header}), name)
	}
}
