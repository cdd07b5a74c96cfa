package retention

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

func TestAddedLoss(t *testing.T) {
	p := &store.Progress{Cursors: []store.Cursor{{Revision: 10}}, Loss: store.Loss{Messages: 3, Until: 5}}
	for name, c := range map[string]struct {
		n         int64
		uncounted client.Revision
		want      store.Loss
		save      bool
	}{
		"nothing lost":            {0, 0, store.Loss{Messages: 3, Until: 20}, false},
		"more lost":               {4, 0, store.Loss{Messages: 7, Until: 20}, true},
		"past an uncounted cut":   {0, 10, store.Loss{Messages: 3, Until: 20}, false},
		"behind an uncounted cut": {0, 11, store.Loss{Messages: 3, Until: 20, Unknown: true}, true},
	} {
		loss, save := addedLoss(p, c.n, 20, c.uncounted)
		require.Equal(t, c.want, loss, name)
		require.Equal(t, c.save, save, name)
	}
}

func TestUnloggedLoss(t *testing.T) {
	logged := store.Loss{Messages: 3, Until: 5}
	for name, c := range map[string]struct {
		stored store.Loss
		n      int64
		log    bool
	}{
		"unchanged":                   {logged, 0, false},
		"more lost":                   {store.Loss{Messages: 7, Until: 9}, 4, true},
		"now unknown":                 {store.Loss{Messages: 3, Until: 5, Unknown: true}, 0, true},
		"created again":               {store.Loss{}, 0, false},
		"created again, fewer lost":   {store.Loss{Messages: 2, Until: 9}, 2, true},
		"created again, as many lost": {store.Loss{Messages: 3, Until: 9}, 3, true},
	} {
		n, log := unloggedLoss(c.stored, logged)
		require.Equal(t, c.n, n, name)
		require.Equal(t, c.log, log, name)
	}
}
