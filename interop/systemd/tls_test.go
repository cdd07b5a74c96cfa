//go:build deployment

package systemd_test

import (
	"strings"

	"github.com/stretchr/testify/require"
)

// tlsSteps are the blocks of the manual's section on TLS, with the example name and address.
type tlsSteps struct {
	createCA, issue, install, settings, credential, client string
}

func (c *cluster) tlsSteps() tlsSteps {
	blocks := c.section("security", "TLS").Blocks("sh")
	require.Len(c.t, blocks, 6)
	return tlsSteps{
		createCA:   blocks[0],
		issue:      blocks[1],
		install:    blocks[2],
		settings:   blocks[3],
		credential: blocks[4],
		client:     blocks[5],
	}
}

// enableTLS sets up TLS for members that have not started yet.
func (c *cluster) enableTLS() {
	c.configureTLS()
	c.onAll(c.tlsSteps().credential)
}

// configureTLS does all but pass the key to the unit's user. The CA is in a directory of the first machine.
func (c *cluster) configureTLS() {
	steps := c.tlsSteps()
	c.members[0].run("mkdir ca; cd ca\n" + steps.createCA)
	for _, m := range c.members {
		c.issue(m)
		m.edit(settingsFile, func(settings string) string {
			return strings.ReplaceAll(settings, "http://", "https://") + steps.settings
		})
		m.profile = steps.client
	}
}

// issue installs a new key and certificate.
func (c *cluster) issue(m *machine) {
	steps := c.tlsSteps()
	ca := c.members[0]
	ca.run("cd ca\n" + m.own(steps.issue))
	files := ca.run("tar -cz -C ca member.crt member.key ca.crt | base64")
	m.run("base64 --decode <<< '" + files + "' | tar -xz\n" + steps.install)
}

// certificates checks what the ports accept, and renews a key.
func certificates(c *cluster) {
	c.install(c.members...)
	c.enableTLS()
	c.found()
	a := c.members[0]
	require.Equal(c.t, "root 600", a.run("stat --format='%U %a' /etc/latchkey/member.key"))
	connect := "openssl s_client -CAfile ca.crt -verify_return_error < /dev/null -connect " + a.address
	a.fails(connect+":2380 -ign_eof", "certificate required")

	served := connect + ":2379"
	first := a.read("member.crt")
	c.issue(a)
	require.Contains(c.t, a.run(served), first, "the unit still has the old key")
	c.check("new-key-installed")
	a.run(c.inline(c.section("security", "Renew or revoke a certificate"), "systemctl"))
	require.Contains(c.t, a.run(served), a.read("member.crt"))
	c.check("renewed")
}
