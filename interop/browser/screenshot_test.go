package browser

import (
	"bytes"
	"flag"
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

var (
	shots  = flag.String("shots", "", "write screenshots of every page to this `directory`")
	readme = flag.Bool("readme", false, "write docs/console.png")
)

func TestScreenshots(t *testing.T) {
	c := startDemo(t)
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	b.open("")
	if *readme {
		backoff.Sleep(t.Context(), 75*time.Second) // for the trends, and for a lock to be held long
	}
	b.see("#attention", "dead letter")
	b.see("main", "db/migration")
	shot := b.screenshot()
	size, err := png.DecodeConfig(bytes.NewReader(shot))
	require.NoError(t, err)
	require.Equal(t, 1360, size.Width)
	if *readme {
		require.NoError(t, os.WriteFile("../../docs/console.png", shot, 0o644))
	}
	if *shots != "" {
		saveEveryPage(b, c)
	}
}

func saveEveryPage(b tab, c *client.Client) {
	b.open("queue?name=thumbnails")
	b.wait("document.querySelectorAll('.plot').length == 2")
	b.eachPage(func(name string) {
		b.fits(name)
		b.save(name)
	})
	b.open("lock?name=db/migration")
	b.click("[data-action=lock-break] button")
	b.see("dialog", "token")
	b.save("dialog")
	b.open("job?name=emails&id=gone")
	b.save("not-found")
	login(b, c)
	failures(b, c)
}

// save writes screenshots of the open page, wide and narrow, light and dark, if -shots is set.
func (b tab) save(name string) {
	if *shots == "" {
		return
	}
	for _, width := range []int64{390, 1280} {
		b.do(chromedp.EmulateViewport(width, 900))
		height := eval[int64](b, "document.documentElement.scrollHeight")
		b.do(chromedp.EmulateViewport(width, min(height, 2000)))
		for _, theme := range []string{"dark", "light"} {
			eval[string](b, "document.documentElement.dataset.theme = "+quote(theme))
			require.NoError(b.t, os.WriteFile(filepath.Join(*shots, fmt.Sprintf("%s-%d-%s.png", name, width, theme)), b.screenshot(), 0o644))
		}
	}
}
