package main

import (
	"context"

	"github.com/go-kit/kit/sd/etcdv3"
)

// register adds an instance of the service "mail" through Go kit's adapter.
func register(ctx context.Context, endpoint, address string) (etcdv3.Client, error) {
	adapter, err := etcdv3.NewClient(ctx, []string{endpoint}, etcdv3.ClientOptions{})
	if err != nil {
		return nil, err
	}
	instance := etcdv3.Service{Key: "mail/a", Value: address}
	return adapter, adapter.Register(instance)
}
