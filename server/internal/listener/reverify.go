package listener

import (
	"crypto/tls"
	"time"
)

// reverifyInterval is how long a connection can outlast the revocation of its certificate.
const reverifyInterval = 30 * time.Second

// reverifyLater schedules reverify, if the client has a certificate and the configuration can change.
func (h *gatedConn) reverifyLater(t *tls.Conn) {
	if h.listener.conf.GetConfigForClient == nil || len(t.ConnectionState().PeerCertificates) == 0 {
		return
	}
	h.slot.gate.mu.Lock()
	defer h.slot.gate.mu.Unlock()
	if !h.slot.released {
		h.slot.reverify = time.AfterFunc(reverifyInterval, func() { h.reverify(t) })
	}
}

// reverify closes the connection if it fails the VerifyConnection of the present configuration, which has the revocation
// list. The chain is not verified again, so a certificate's expiry closes nothing.
func (h *gatedConn) reverify(t *tls.Conn) {
	conf, err := h.listener.conf.GetConfigForClient(&tls.ClientHelloInfo{})
	if err == nil {
		err = conf.VerifyConnection(t.ConnectionState())
	}
	if err == nil {
		h.reverifyLater(t)
		return
	}
	h.slot.gate.log.Warn("closed a client connection: its certificate is no longer accepted", "from", h.RemoteAddr().String(), "err", err)
	_ = h.Close()
}
