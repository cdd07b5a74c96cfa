package admin

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/keyrange"
)

func newRoleCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "role",
		Short: "create, show and change roles",
		Long:  "Roles, and what they allow: reading or writing a key, a range of keys, or all keys with a prefix.",
		Example: `  latchkey role add reader
  latchkey role grant-permission reader read config/ --prefix
  latchkey role get reader`,
		RunE: cmdutil.RunGroup,
	}
	c.AddCommand(newRoleAdd(a), newRoleDelete(a), newRoleGet(a), newRoleList(a), newRoleGrant(a), newRoleRevoke(a))
	return c
}

func newRoleAdd(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "add NAME",
		Short:   "create a role without permissions",
		Example: "  latchkey role add reader",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.change(args[0], "role", "role %s created\n", func(cl *client.Client) error {
				return cl.AddRole(c.Context(), args[0])
			})
		},
	})
}

func newRoleDelete(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "delete NAME",
		Short:   "delete a role, and revoke it from all users",
		Example: "  latchkey role delete reader",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.change(args[0], "role", "role %s deleted\n", func(cl *client.Client) error {
				return cl.DeleteRole(c.Context(), args[0])
			})
		},
	})
}

func newRoleGet(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "get NAME",
		Short:   "print what a role allows",
		Example: "  latchkey role get reader --output=table",
		Args:    cmdutil.Exactly("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.WithClient(func(cl *client.Client) error {
				permissions, err := cl.Permissions(c.Context(), args[0])
				if err != nil {
					return err
				}
				return a.Print(permissionsAnswer([]rolePermissions{{args[0], permissions}}))
			})
		},
	})
}

func newRoleList(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:     "list",
		Short:   "print the names of all roles",
		Example: "  latchkey role list",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.WithClient(func(cl *client.Client) error {
				roles, err := cl.Roles(c.Context())
				if err != nil {
					return err
				}
				return a.Print(namesAnswer("roles", roles))
			})
		},
	})
}

// keysFlags name the keys of a permission beside KEY and END.
type keysFlags struct{ prefix, fromKey bool }

func (k *keysFlags) bind(c *cobra.Command) {
	c.Flags().BoolVar(&k.prefix, "prefix", false, "all keys that begin with KEY; an empty KEY means all keys")
	c.Flags().BoolVar(&k.fromKey, "from-key", false, "KEY and all keys after it")
}

// options returns what makes a range of the key. args are KEY, and END perhaps.
func (k *keysFlags) options(args []string) ([]client.RangeOption, error) {
	switch {
	case k.prefix && k.fromKey, len(args) == 2 && (k.prefix || k.fromKey):
		return nil, cmdutil.UsageErrorf("END, --prefix and --from-key contradict each other")
	case k.prefix:
		return []client.RangeOption{client.Prefix()}, nil
	case k.fromKey:
		return []client.RangeOption{client.FromKey()}, nil
	case len(args) == 2:
		return []client.RangeOption{client.Range(args[1])}, nil
	default:
		return nil, nil
	}
}

func newRoleGrant(a *app) *cobra.Command {
	var keys keysFlags
	c := &cobra.Command{
		Use:   "grant-permission ROLE read|write|readwrite KEY [END]",
		Short: "grant a role access to keys",
		Long: `Let a role read or write a key, or the keys from KEY up to END. This replaces its permission for exactly
these keys.`,
		Example: `  latchkey role grant-permission reader read config/ --prefix
  latchkey role grant-permission writer readwrite a m
  latchkey role grant-permission admin readwrite "" --prefix`,
		Args: cmdutil.Between(3, 4),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) != 1 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return []string{"read", "write", "readwrite"}, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(c *cobra.Command, args []string) error {
			access, err := parseAccess(args[1])
			if err != nil {
				return err
			}
			options, err := keys.options(args[2:])
			if err != nil {
				return err
			}
			return a.change(args[0], "role", "role %s updated\n", func(cl *client.Client) error {
				return cl.GrantPermission(c.Context(), args[0], access, args[2], options...)
			})
		},
	}
	keys.bind(c)
	return a.AddGlobals(c)
}

func newRoleRevoke(a *app) *cobra.Command {
	var keys keysFlags
	c := &cobra.Command{
		Use:     "revoke-permission ROLE KEY [END]",
		Short:   "revoke a role's access to keys",
		Long:    "Revoke a role's permission for exactly these keys: give the same KEY, END and flags as when it was granted.",
		Example: "  latchkey role revoke-permission reader config/ --prefix",
		Args:    cmdutil.Between(2, 3),
		RunE: func(c *cobra.Command, args []string) error {
			options, err := keys.options(args[1:])
			if err != nil {
				return err
			}
			return a.change(args[0], "role", "role %s updated\n", func(cl *client.Client) error {
				return cl.RevokePermission(c.Context(), args[0], args[1], options...)
			})
		},
	}
	keys.bind(c)
	return a.AddGlobals(c)
}

func parseAccess(s string) (client.Access, error) {
	for _, access := range []client.Access{client.Read, client.Write, client.ReadWrite} {
		if strings.EqualFold(s, access.String()) {
			return access, nil
		}
	}
	return 0, cmdutil.UsageErrorf("%q is not a permission: choose read, write or readwrite", s)
}

// rolePermissions is a role with what it allows.
type rolePermissions struct {
	role        string
	permissions []client.Permission
}

func permissionsAnswer(roles []rolePermissions) cmdutil.Answer {
	type permissionJSON struct {
		Access string        `json:"access"`
		Key    cmdutil.Text  `json:"key"`
		End    *cmdutil.Text `json:"end,omitempty"`
	}
	type roleJSON struct {
		Role        string           `json:"role"`
		Permissions []permissionJSON `json:"permissions"`
	}
	object := []roleJSON{}
	t := &cmdutil.Table{Header: []string{"ROLE", "ACCESS", "KEYS"}}
	for _, r := range roles {
		one := roleJSON{r.role, []permissionJSON{}}
		for _, p := range r.permissions {
			permission := permissionJSON{Access: p.Access.String(), Key: cmdutil.Text(p.Key)}
			if p.End != "" {
				end := cmdutil.Text(p.End)
				permission.End = &end
			}
			one.Permissions = append(one.Permissions, permission)
			t.Add(r.role, p.Access.String(), keysText(p))
		}
		object = append(object, one)
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, r := range roles {
				fmt.Fprintf(w, "Role %s\n", cmdutil.Printable(r.role))
				for _, p := range r.permissions {
					fmt.Fprintf(w, "  %-9s  %s\n", p.Access, cmdutil.Printable(keysText(p)))
				}
			}
		},
		Table: t,
		JSON:  map[string]any{"roles": object},
	}
}

// keysText names the keys of a permission for people.
func keysText(p client.Permission) string {
	const open = "\x00" // as an end: none; as a key: the first possible one
	switch {
	case p.End == "":
		return cmdutil.Printable(p.Key)
	case p.End == open && (p.Key == open || p.Key == ""):
		return "all keys"
	case p.End == open:
		return fmt.Sprintf("from %s on", cmdutil.Printable(p.Key))
	case len(p.End) == len(p.Key) && p.End == keyrange.PrefixEnd(p.Key):
		return fmt.Sprintf("%s... (prefix)", cmdutil.Printable(p.Key))
	default:
		return fmt.Sprintf("from %s to before %s", cmdutil.Printable(p.Key), cmdutil.Printable(p.End))
	}
}
