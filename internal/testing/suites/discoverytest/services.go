package discoverytest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/discovery"
)

// Services are found before, among and after pages of other keys.
func testServices(t *testing.T, h *harness) {
	for _, filler := range []string{"config/", "q/mail/i/0000/00/", "team/topic/orders:log/00/"} {
		for batch := range 10 {
			txn := h.Client.Txn()
			for i := range 110 {
				txn.Then(client.OpPut(fmt.Sprintf("%s%016x-%d", filler, batch, i), []byte("{}")))
			}
			_, err := txn.Commit(h.Ctx)
			require.NoError(t, err)
		}
	}
	all := []string{"api", "api/v2", "config", "q", "q/mail", "team/topic", "web"}
	for _, name := range all {
		defer h.close(h.register(h.Client, instance{Service: name, ID: "z", Addr: "h:1"}))
	}
	s, err := h.Client.Session(h.Ctx)
	require.NoError(t, err)
	_, err = h.Client.Put(h.Ctx, "election/"+s.ID().String(), []byte(`{"addr":"h:1"}`), client.WithLease(s.ID()))
	require.NoError(t, err)
	for prefix, want := range map[string][]string{"": all, "api": all[:2], "api/": {"api/v2"}, "q/mail/i/": nil, "\xff": nil} {
		names, err := discovery.Services(h.Ctx, h.Client, prefix)
		require.NoError(t, err)
		require.Equal(t, want, names, prefix)
	}
}
