package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func newUserCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "user",
		Short: "create, show and change users",
		Long: `Users and their roles. latchkey role sets what a role allows, and latchkey auth enables authentication.

A password is asked for on a terminal, and read as one line from standard input otherwise.`,
		Example: `  latchkey user add alice
  latchkey user grant-role alice reader
  latchkey user get alice --detail`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newUserAdd(a), newUserDelete(a), newUserGet(a), newUserList(a), newUserPasswd(a),
		newUserRole(a, "grant-role", "give a user a role", "has", (*client.Client).GrantRole),
		newUserRole(a, "revoke-role", "revoke a role from a user", "no longer has", (*client.Client).RevokeRole))
	return c
}

func newUserAdd(a *app) *cobra.Command {
	var none bool
	var given string
	c := &cobra.Command{
		Use:   "add NAME[:PASSWORD]",
		Short: "create a user",
		Long: `Create a user without roles. A password on the command line can be seen by others on this machine while the command
runs, and stays in the shell's history: prefer the prompt.`,
		Example: `  latchkey user add alice
  latchkey user add alice < password.txt
  latchkey user add backup --no-password         # who logs in by certificate`,
		Args: cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			name, password, known := strings.Cut(args[0], ":")
			if c.Flags().Changed("new-user-password") {
				if known {
					return cmdutil.UsageErrorf("NAME:PASSWORD and --new-user-password contradict each other")
				}
				password, known = given, true
			}
			if none && known {
				return cmdutil.UsageErrorf("--no-password and a password contradict each other")
			}
			if err := cmdutil.CheckText("the password", password); err != nil {
				return err
			}
			if !none && !known || given == cmdutil.StdinArg {
				var err error
				if password, err = a.ReadPassword(c.Context(), name); err != nil {
					return err
				}
			}
			return a.WithClient(func(cl *client.Client) error {
				var err error
				if none {
					err = cl.AddUserWithoutPassword(c.Context(), name)
				} else {
					err = cl.AddUser(c.Context(), name, password)
				}
				if err != nil {
					return err
				}
				return a.Print(doneAnswer("user", name, "user %s created\n"))
			})
		},
	}
	c.Flags().BoolVar(&none, "no-password", false, "a user who cannot log in with a password")
	c.Flags().StringVar(&given, "new-user-password", "", "the password, as in etcdctl; - reads it from standard input")
	return a.AddGlobals(c)
}

func newUserDelete(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "delete NAME",
		Short:   "delete a user",
		Example: "  latchkey user delete alice",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.change(args[0], "user", "user %s deleted\n", func(cl *client.Client) error {
				return cl.DeleteUser(c.Context(), args[0])
			})
		},
	})
}

func newUserGet(a *app) *cobra.Command {
	var detail bool
	c := &cobra.Command{
		Use:     "get NAME",
		Short:   "print the roles of a user",
		Example: "  latchkey user get alice\n  latchkey user get alice --detail",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				roles, err := cl.UserRoles(c.Context(), args[0])
				if err != nil {
					return err
				}
				if !detail {
					return a.Print(userAnswer(args[0], roles))
				}
				all, err := cmdutil.ReadEach(c.Context(), roles, func(ctx context.Context, role string) (rolePermissions, error) {
					permissions, err := cl.Permissions(ctx, role)
					return rolePermissions{role, permissions}, err
				})
				if err != nil {
					return err
				}
				return a.Print(permissionsAnswer(all))
			})
		},
	}
	c.Flags().BoolVar(&detail, "detail", false, "print what each role allows")
	return a.AddGlobals(c)
}

func newUserList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list",
		Short:   "print the names of all users",
		Example: "  latchkey user list",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				users, err := cl.Users(c.Context())
				if err != nil {
					return err
				}
				return a.Print(namesAnswer("users", users))
			})
		},
	})
}

func newUserPasswd(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "passwd NAME",
		Short:   "change a user's password",
		Long:    "Change a user's password. It is asked for on a terminal, and read as one line from standard input otherwise.",
		Example: "  latchkey user passwd alice\n  latchkey user passwd alice < password.txt",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			password, err := a.ReadPassword(c.Context(), args[0])
			if err != nil {
				return err
			}
			return a.change(args[0], "user", "password of user %s changed\n", func(cl *client.Client) error {
				return cl.ChangePassword(c.Context(), args[0], password)
			})
		},
	})
}

// newUserRole makes one of the two commands that connect users and roles.
func newUserRole(a *app, name, short, verb string, do func(*client.Client, context.Context, string, string) error) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     name + " USER ROLE",
		Short:   short,
		Example: "  latchkey user " + name + " alice reader",
		Args:    cmdutil.Exactly("USER", "ROLE"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				if err := do(cl, c.Context(), args[0], args[1]); err != nil {
					return err
				}
				return a.Print(cmdutil.Answer{
					Simple: cmdutil.Lines("user %s %s role %s", args[0], verb, args[1]),
					JSON:   map[string]string{"user": args[0], "role": args[1]},
				})
			})
		},
	})
}

// change runs a change of one user or role, and says that it is done.
func (a *app) change(name, kind, format string, do func(*client.Client) error) error {
	return a.WithClient(func(cl *client.Client) error {
		if err := do(cl); err != nil {
			return err
		}
		return a.Print(doneAnswer(kind, name, format))
	})
}

func doneAnswer(kind, name, format string) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) { fmt.Fprintf(w, format, cmdutil.Printable(name)) },
		JSON:   map[string]string{kind: name},
	}
}

// namesAnswer prints names, one to a line.
func namesAnswer(kind string, names []string) cmdutil.Answer {
	t := &cmdutil.Table{Header: []string{strings.ToUpper(strings.TrimSuffix(kind, "s"))}}
	for _, name := range names {
		t.Add(name)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, name := range names {
				fmt.Fprintln(w, cmdutil.Printable(name))
			}
		},
		Table: t,
		JSON:  map[string][]string{kind: append([]string{}, names...)},
	}
}

func userAnswer(name string, roles []string) cmdutil.Answer {
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			fmt.Fprintf(w, "User: %s\nRoles:", cmdutil.Printable(name))
			for _, role := range roles {
				fmt.Fprintf(w, " %s", cmdutil.Printable(role))
			}
			fmt.Fprintln(w)
		},
		Table: &cmdutil.Table{Header: []string{"USER", "ROLES"}, Rows: [][]string{{name, strings.Join(roles, ", ")}}},
		JSON: struct {
			User  string   `json:"user"`
			Roles []string `json:"roles"`
		}{name, append([]string{}, roles...)},
	}
}
