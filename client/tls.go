package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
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
func (f TLSFiles) Load() (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: f.ServerName, InsecureSkipVerify: f.InsecureSkipVerify}
	if f.CA != "" {
		content, err := os.ReadFile(f.CA)
		if err != nil {
			return nil, fmt.Errorf("client: read the CA file: %w", err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(content) {
			return nil, fmt.Errorf("client: CA file %s contains no PEM certificate", f.CA)
		}
	}
	if (f.Cert == "") != (f.Key == "") {
		return nil, errors.New("client: a certificate and its key must be given together")
	}
	if f.Cert == "" {
		return conf, nil
	}
	load := func() (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
		if err != nil {
			return nil, fmt.Errorf("client: certificate %s and key %s: %w", f.Cert, f.Key, err)
		}
		return &pair, nil
	}
	if _, err := load(); err != nil {
		return nil, err
	}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return load() }
	return conf, nil
}
