package browser

import (
	"bytes"
	"flag"
	"fmt"
	"image/png"
	"os"
	"os/exec"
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
	manual = flag.Bool("manual", false, "write docs/images/console-*.png; needs pngquant")
)

func TestScreenshots(t *testing.T) {
	c := startDemo(t)
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	b.open("")
	b.see("#attention", "dead letter")
	b.see("main", "db/migration")
	shot := b.screenshot()
	size, err := png.DecodeConfig(bytes.NewReader(shot))
	require.NoError(t, err)
	require.Equal(t, 1360, size.Width)
	if *manual {
		illustrateDemo(b)
		illustrateShop(b)
	}
	if *shots != "" {
		saveEveryPage(b, c)
	}
}

func illustrateDemo(b tab) {
	backoff.Sleep(b.t.Context(), 70*time.Second) // for the trends
	b.open("queue?name=thumbnails")
	backoff.Sleep(b.t.Context(), 30*time.Second) // rates are measured only while the page is open
	b.illustrate("queue")
	b.open("batches")
	b.illustrate("batches")
	b.open("topic?name=orders")
	b.illustrate("topic")
	b.open("cluster")
	b.illustrate("cluster")
}

// illustrate writes the open page to the manual's images. A long page ends after the last row or section that fits.
func (b tab) illustrate(name string) {
	const width, minHeight, maxHeight = 1280, 580, 900
	b.do(chromedp.EmulateViewport(width, maxHeight))
	height := eval[int64](b, `Math.ceil(Math.max(...[...document.querySelectorAll('main section, main tbody tr')]
		.map(e => e.getBoundingClientRect().bottom + (e.matches('tr') ? 0 : 14))
		.filter(bottom => bottom <= innerHeight)))`)
	b.do(chromedp.EmulateViewport(width, max(height, minHeight)))
	reduce := exec.CommandContext(b.t.Context(), "pngquant", "--strip", "-")
	reduce.Stdin = bytes.NewReader(b.screenshot())
	reduced, err := reduce.Output()
	require.NoError(b.t, err)
	require.NoError(b.t, os.WriteFile("../../docs/images/console-"+name+".png", reduced, 0o644))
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
