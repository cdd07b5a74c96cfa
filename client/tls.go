package client

import (
	"crypto/tls"

	"github.com/latchkey-go/latchkey/internal/tlsfiles"
)

// TLSFiles builds a Config.TLS from files. The zero value trusts the system's roots and presents no client certificate.
type TLSFiles struct {
	// CA is a PEM file of the certificate authorities to trust. Default: the system's roots.
	CA string
	// Cert and Key are the PEM files of the client certificate and its key; set both or neither. They are read for
	// every connection, so they can be replaced while the client runs.
	Cert, Key string
	// ServerName is the name that server certificates must match. Default: the host of each endpoint.
	ServerName string
	// InsecureSkipVerify accepts any server certificate, which lets an attacker impersonate the server.
	InsecureSkipVerify bool
}

// Load reads the files once to report errors early, and returns the configuration.
//
// The files may have byte order marks, CRLF, text between blocks, and blocks of other kinds. A damaged block is left out,
// with a warning through [log/slog.Default] that names the file and the line, once for each content of the file.
// Load fails if no usable certificate or key remains.
func (f TLSFiles) Load() (*tls.Config, error) { return tlsfiles.Client(f).Load(nil) }
