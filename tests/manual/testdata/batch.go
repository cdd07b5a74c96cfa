package snippets

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type (
	Photo struct{ File string }
	Page  struct{ URL string }
	Row   struct{ ID string }
)

var (
	ctx             context.Context
	c               *client.Client
	albums, crawls  *batch.Set[string]
	imports, second *batch.Set[string]
	b               *batch.Batch
	addRows         func(*batch.Batch) error
	g               *errgroup.Group
	j               *queue.Job[Page]
	pages           *queue.Queue[Page]
	url, date       string
	rows            *queue.Queue[Row]
	importRow       queue.Handler[Row]
	followUps       batch.FollowUp[string]
	parseFile       func(string) ([]Row, error)
	makeThumbnail   func(context.Context, Photo) (string, error)
	writeGallery    func(context.Context, []client.KV) error
)
