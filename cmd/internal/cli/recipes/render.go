package recipes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"text/template"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/render"
	"github.com/latchkey-go/latchkey/internal/charset"
)

const renderLong = `Write a file from a Go template, at the start and after each change, and then run the reload command.

  service NAME        the instances that are up, each with .Addr .Host .Port .ID .Weight .Zone .Version and .Meta
  services [PREFIX]   the names of the services that have such instances
  key KEY [DEFAULT]   a key's value, as it is; without a default, the key must exist
  leader NAME         the value of an election's leader; empty while there is none
  fields VALUE        the fields of a JSON object; a value that begins with { must be valid JSON
  quote, json, raw    a value as a JSON string, as JSON, or unchanged
  shquote VALUE       a value as one word for a POSIX shell

An instance whose address is not HOST:PORT is skipped. Other text that instances and leaders have registered prints as
one word: spaces, line breaks, quotes and the like are percent-encoded.

The file is replaced atomically, only if the result differs and passes --check, and keeps its mode, owner and ACL. It
stays as it is while the cluster is unreachable, and for --keep-lost after the cluster was restored or created again.
A check or reload is stopped after a minute, and one that fails is retried.

SIGHUP reads the template again. After SIGINT, SIGTERM or SIGQUIT, a reload that has begun has 20 s to finish.`

// renderFlags are the flags of render.
type renderFlags struct {
	template, out, check string
	keepLost             time.Duration
	once                 bool
}

func newRenderCommand(a *app) *cobra.Command {
	var flags renderFlags
	c := &cobra.Command{
		Use:   "render --template FILE --out FILE [flags] [-- RELOAD [ARGS]]",
		Short: "keep a configuration file in step with services, keys and leaders",
		Long:  renderLong,
		Example: `  latchkey render --template=nginx.tmpl --out=/etc/nginx/nginx.conf --check='nginx -t -c {}' -- nginx -s reload
  echo '{{range service "web"}}{{.Addr}} {{end}}' | latchkey render --template=- --out=- --once`,
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case flags.template == "" || flags.out == "" || len(args) > 0 && c.ArgsLenAtDash() != 0:
				return cmdutil.UsageErrorf("latchkey render takes --template and --out, and a reload command after --: %s", c.UseLine())
			case flags.out == "-" && (!flags.once || flags.check != "" || len(args) > 0):
				return cmdutil.UsageErrorf("--out - prints the result: it needs --once, and takes no check or reload")
			case flags.out == "-" && c.Flags().Changed("keep-lost"):
				return cmdutil.UsageErrorf("--keep-lost has no effect with --out -, which knows no earlier instances")
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error { return a.render(c.Context(), flags, args) },
	}
	f := c.Flags()
	f.StringVar(&flags.template, "template", "", "the template's `FILE`, read again at SIGHUP; - for standard input")
	f.StringVar(&flags.out, "out", "", "the `FILE` to write; - for standard output")
	f.StringVar(&flags.check, "check", "", "shell `COMMAND` that must accept the new file, whose path replaces {} or else is appended")
	f.DurationVar(&flags.keepLost, "keep-lost", 5*time.Minute, "how long a service without instances keeps its last ones, and a new or restored cluster changes nothing")
	f.BoolVar(&flags.once, "once", false, "render once, and exit; the code is 0 only if the file is up to date")
	return a.AddGlobals(c)
}

func (a *app) render(ctx context.Context, flags renderFlags, reload []string) (err error) {
	conf := render.Config{Out: flags.out, KeepLost: flags.keepLost, Timeout: a.Timeout, Notef: a.Notef}
	if conf.Template, err = a.readTemplate(ctx, flags); err != nil {
		return cmdutil.UsageErrorf("--template %s: %w", flags.template, err)
	}
	steps := &renderSteps{app: a.App, out: a.Relay()}
	defer steps.supervisor.Close()
	if script := strings.TrimSpace(flags.check); script != "" {
		conf.Check = func(ctx context.Context, candidate string) error { return steps.check(ctx, script, candidate) }
	}
	if len(reload) > 0 {
		if err := child.Check(reload[0]); err != nil {
			return cannotRun(err)
		}
		conf.Reload = func(ctx context.Context) error { return steps.reload(ctx, reload) }
	}
	if !flags.once {
		templates, stop := a.rereadTemplate(ctx, flags)
		defer stop()
		conf.NewTemplates = templates
	}
	return a.WithClient(func(c *client.Client) error {
		conf.Client = c
		switch r := render.New(conf); {
		case flags.out == "-":
			text, err := r.Text(ctx)
			if err == nil {
				err = a.WriteOut(text)
			}
			return err
		case flags.once:
			return r.Once(ctx)
		default:
			return r.Run(ctx)
		}
	})
}

// rereadTemplate sends the template as it is after each SIGHUP, until stop is called.
func (a *app) rereadTemplate(ctx context.Context, flags renderFlags) (_ <-chan *template.Template, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	hangups := make(chan cmdutil.Received, 1)
	release := a.Signals.Take(hangups, syscall.SIGHUP)
	templates := make(chan *template.Template, 1)
	read := func() (*template.Template, error) {
		if flags.template == cmdutil.StdinArg {
			return nil, errors.New("standard input cannot be read again")
		}
		return a.readTemplate(ctx, flags)
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			select {
			case <-hangups:
			case <-ctx.Done():
				return
			}
			t, err := cmdutil.Await(ctx, read) // the file may be a pipe
			if err != nil {
				a.Notef("--template %s: %v; keeping the previous template", flags.template, err)
				continue
			}
			select {
			case <-templates: // an older one that was not used yet
			default:
			}
			templates <- t
		}
	})
	return templates, func() {
		cancel()
		reader.Wait()
		release()
	}
}

// lineBreak matches the end of a line, and the mark of a file that was joined there.
var lineBreak = regexp.MustCompile("\r*\n" + charset.Mark + "?")

// readTemplate reads the template as UTF-8 with LF line endings, however it was saved.
func (a *app) readTemplate(ctx context.Context, flags renderFlags) (_ *template.Template, err error) {
	var saved []byte
	if flags.template == cmdutil.StdinArg {
		saved, err = a.Value(ctx, flags.template)
	} else {
		saved, err = os.ReadFile(flags.template)
	}
	if err != nil {
		return nil, err
	}
	from, _ := os.Stat(flags.template)
	if to, _ := os.Stat(flags.out); os.SameFile(from, to) {
		return nil, fmt.Errorf("--out %s is the same file", flags.out)
	}
	decoded, err := charset.Decode(saved)
	if err != nil {
		return nil, err
	}
	text := string(decoded)
	if charset.TrimSpace(text) == "" {
		return nil, errors.New("it is empty")
	}
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	return render.Parse(flags.template, lineBreak.ReplaceAllString(text, "\n"))
}
