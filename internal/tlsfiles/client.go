package tlsfiles

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/latchkey-go/latchkey/internal/pemfile"
)

// Client has the fields of client.TLSFiles, which converts to it. It is for callers that have their own logger.
type Client struct {
	CA                 string
	Cert, Key          string
	ServerName         string
	InsecureSkipVerify bool
}

// Load is client.TLSFiles.Load with a logger for warnings. A nil log stands for slog.Default at the time of a warning.
func (c Client) Load(log *slog.Logger) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: c.ServerName, InsecureSkipVerify: c.InsecureSkipVerify}
	if c.CA != "" {
		roots, err := readRoots(log, c.CA)
		if err != nil {
			return nil, err
		}
		conf.RootCAs = roots
	}
	if (c.Cert == "") != (c.Key == "") {
		return nil, errors.New("client: a certificate and its key must be given together")
	}
	if c.Cert == "" {
		return conf, nil
	}
	load := func() (*tls.Certificate, error) {
		pair, err := ReadPair(log, c.Cert, c.Key)
		if err != nil {
			return nil, fmt.Errorf("client: certificate %s and key %s: %w", c.Cert, c.Key, err)
		}
		return &pair, nil
	}
	if _, err := load(); err != nil {
		return nil, err
	}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return load() }
	return conf, nil
}

func readRoots(log *slog.Logger, name string) (*x509.CertPool, error) {
	content, err := os.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("client: read the CA file: %w", err)
	}
	file, err := pemfile.Parse(content)
	if err != nil {
		return nil, fmt.Errorf("client: CA file %s: %w", name, err)
	}
	roots, problems := file.Roots()
	if len(roots) == 0 {
		return nil, problems.Explain(fmt.Errorf("client: CA file %s contains no PEM certificate", name))
	}
	Warn(log, name, file, problems)
	pool := x509.NewCertPool()
	for _, root := range roots {
		pool.AddCert(root)
	}
	return pool, nil
}

// ReadPair reads a certificate chain and its key from the files with those names, and warns about their problems.
func ReadPair(log *slog.Logger, certName, keyName string) (tls.Certificate, error) {
	certPEM, err := os.ReadFile(certName)
	if err != nil {
		return tls.Certificate{}, err
	}
	keyPEM, err := os.ReadFile(keyName)
	if err != nil {
		return tls.Certificate{}, err
	}
	return ParsePair(log, certName, certPEM, keyName, keyPEM)
}

// ParsePair is ReadPair for files that were read. Its error is a [*pemfile.PairError].
func ParsePair(log *slog.Logger, certName string, certPEM []byte, keyName string, keyPEM []byte) (tls.Certificate, error) {
	certFile, err := pemfile.Parse(certPEM)
	if err != nil {
		return tls.Certificate{}, &pemfile.PairError{Err: err}
	}
	keyFile, err := pemfile.Parse(keyPEM)
	if err != nil {
		return tls.Certificate{}, &pemfile.PairError{InKey: true, Err: err}
	}
	pair, err := pemfile.KeyPair(certName, certFile, keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	Warn(log, certName, certFile, pair.CertProblems)
	Warn(log, keyName, keyFile, pair.KeyProblems)
	return pair.Certificate, nil
}
