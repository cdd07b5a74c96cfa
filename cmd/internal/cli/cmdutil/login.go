package cmdutil

import (
	"context"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Login is whose calls the commands make on a cluster that needs users.
type Login struct{ User, Password string }

// addTo defines the flags, with etcdctl's names. What the environment has for
// them is not their default, which help would show.
func (l *Login) addTo(f *pflag.FlagSet) {
	f.StringVar(&l.User, "user", "", "log in as this user, `NAME[:PASSWORD]` (or "+strings.Join(settingNames("user"), ", ")+")")
	f.StringVar(&l.Password, "password", "", "the user's password (or "+strings.Join(settingNames("password"), ", ")+"); asked for on a terminal")
}

// CompleteLogin adds what the environment says, and asks for a password that is
// missing. Only client commands log in.
func (a *App) CompleteLogin(c *cobra.Command) error {
	l := &a.Login
	if c.Flags().Lookup("user") == nil || c.Flags().Lookup("endpoints") == nil {
		return nil
	}
	if l.User == "" {
		l.User = a.setting("user")
	}
	if name, password, ok := strings.Cut(l.User, ":"); ok && l.Password == "" {
		l.User, l.Password = name, password
	}
	if l.Password == "" {
		l.Password = a.setting("password")
	}
	switch {
	case l.User == "" && c.Flags().Changed("password"):
		return UsageErrorf("--password without --user")
	case l.User == "":
		return nil
	case l.Password != "":
		return CheckText("the password", l.Password)
	}
	return a.askLogin(c.Context())
}

func (a *App) askLogin(ctx context.Context) error {
	f, ok := a.In.(*os.File)
	if !ok || !isTerminal(f) {
		return UsageErrorf("no password for user %s: give --password, or LATCHKEY_PASSWORD in the environment", a.Login.User)
	}
	var err error
	a.Login.Password, err = a.askPassword(ctx, f, "Password: ")
	return err
}
