package console

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestCronEntriesWithRefusedSchedulesAreReported(t *testing.T) {
	onSite(t, func(s *site) {
		c := s.connect(client.Config{})
		_, err := queue.Open[string](s.t.Context(), c, "pay")
		require.NoError(s.t, err)
		started := fmt.Sprintf("%016x", time.Now().Add(-time.Hour).UnixMilli())
		for name, schedule := range map[string]string{"days": "* * */2 * FRI", "zone": "TZ=Nowhere/Else @daily"} {
			_, err := c.Txn().Then(
				client.OpPut("q/pay/k/"+name, []byte(started)), client.OpPut("q/pay/p/schedule/"+name, []byte(started+" id\n"+schedule)),
			).Commit(s.t.Context())
			require.NoError(s.t, err)
		}

		s.elapse(time.Minute)
		findings := strings.Join(s.findings(), "\n")
		require.Contains(s.t, findings, "Cron entry days of pay has missed its ticks")
		require.Contains(s.t, findings, "Cron entry zone of pay has a schedule that the console cannot read")
		page := s.console.send(http.MethodGet, "queue?name=pay&state=cron", "").Body.String()
		require.Regexp(s.t, `(?s)missed a tick.*is ambiguous.*unknown time zone Nowhere/Else`, page)
	})
}
