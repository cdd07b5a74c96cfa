package main

import (
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"

	"github.com/latchkey-go/latchkey/client"
)

const bodyBytesMax = 16 << 10

var validID = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// handler is the API. The caller chooses an order's id, so it can repeat a request whose outcome it does not know.
func (s *shop) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /orders/{id}", s.putOrder)
	mux.HandleFunc("GET /orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		item, err := s.orders.Get(r.Context(), r.PathValue("id"))
		s.respond(w, r, item.Value, err)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+s.conf.apiToken)) != 1 {
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "missing or wrong bearer token", http.StatusUnauthorized)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// ready responds with 200 if this instance can read orders, and with 503 if not, so that a load balancer avoids an
// instance that is cut off from the cluster.
func (s *shop) ready(w http.ResponseWriter, r *http.Request) {
	_, err := s.orders.Get(r.Context(), ".probe") // no order has this id
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		http.Error(w, "not ready: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

func (s *shop) putOrder(w http.ResponseWriter, r *http.Request) {
	var o order
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, bodyBytesMax)).Decode(&o)
	switch o.ID = r.PathValue("id"); {
	case err != nil:
		http.Error(w, "invalid order: "+err.Error(), http.StatusBadRequest)
	case !validID.MatchString(o.ID):
		http.Error(w, "the id must match "+validID.String(), http.StatusBadRequest)
	case o.Item == "" || o.Cents <= 0:
		http.Error(w, `an order needs an "item" and a positive number of "cents"`, http.StatusBadRequest)
	default:
		o, err = s.accept(r.Context(), o)
		s.respond(w, r, o, err)
	}
}

func (s *shop) respond(w http.ResponseWriter, r *http.Request, o order, err error) {
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(o) // it fails only if the caller has left
	case errors.Is(err, client.ErrNotFound):
		http.Error(w, "order not found", http.StatusNotFound)
	case errors.Is(err, errOtherOrder):
		http.Error(w, err.Error(), http.StatusConflict)
	case client.IsTransient(err) || r.Context().Err() != nil:
		w.Header().Set("Retry-After", "1")
		http.Error(w, "temporarily unavailable; repeat the request", http.StatusServiceUnavailable)
	default:
		s.conf.log.ErrorContext(r.Context(), "request failed", "route", r.Pattern, "error", err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}
