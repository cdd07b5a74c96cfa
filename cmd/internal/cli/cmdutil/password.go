package cmdutil

import (
	"context"
	"fmt"
	"os"
)

// passwordBytesMax bounds a password that is read: what is longer is no password.
const passwordBytesMax = 4096

// ReadPassword asks for a new password, twice on a terminal and without showing it. Otherwise it is one line of input.
func (a *App) ReadPassword(ctx context.Context, user string) (string, error) {
	f, ok := a.In.(*os.File)
	if !ok || !isTerminal(f) {
		for line, err := range ReadLines(StdinName, a.Stdin(ctx), passwordBytesMax) {
			if err != nil {
				return "", fmt.Errorf("read the password: %w", err)
			}
			if len(line.Text) == 0 {
				break
			}
			return string(line.Text), nil
		}
		return "", UsageErrorf("no password on standard input (--no-password makes a user without one)")
	}
	first, err := a.askPassword(ctx, f, fmt.Sprintf("Password of %s: ", user))
	if err != nil {
		return "", err
	}
	if first == "" {
		return "", UsageErrorf("a user cannot log in with an empty password (user add --no-password makes a user without one)")
	}
	second, err := a.askPassword(ctx, f, fmt.Sprintf("Type password of %s again for confirmation: ", user))
	if err != nil {
		return "", err
	}
	if first != second {
		return "", UsageErrorf("the two passwords differ")
	}
	return first, nil
}

func (a *App) askPassword(ctx context.Context, f *os.File, prompt string) (string, error) {
	fmt.Fprint(a.ErrOut, prompt)
	secret, err := readSecret(ctx, f)
	fmt.Fprintln(a.ErrOut)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	return secret, CheckText("the password", secret)
}
