package snippets

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/server"
)

var (
	ctx                context.Context
	shop               any
	RegisterShopServer func(grpc.ServiceRegistrar, any)
)
