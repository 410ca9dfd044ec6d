package api

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

func TestServiceGrantsWaitForEveryMember(t *testing.T) {
	for _, c := range []struct {
		level  int
		change client.AccessChange
		want   error
	}{
		{protocol.Services - 1, client.AccessChange{Read: []string{"*"}, Write: []string{"apps/Web/"}}, nil},
		{protocol.Services - 1, client.AccessChange{Read: []string{"_services"}}, client.ErrBadRequest},
		{protocol.Services - 1, client.AccessChange{Write: []string{"apps", "_services/web/"}}, client.ErrBadRequest},
		{protocol.Services, client.AccessChange{Read: []string{"_services"}, Write: []string{"_services/web/"}}, nil},
		{protocol.Services, client.AccessChange{Write: []string{"_services/Web/"}}, client.ErrBadRequest},
	} {
		s := &service{opts: Options{ProtocolVersion: func() int { return c.level }}}
		if err := s.checkServiceGrants(&c.change); !errors.Is(err, c.want) {
			t.Errorf("level %d, read %q, write %q: got %v, want %v", c.level, c.change.Read, c.change.Write, err, c.want)
		}
	}
}
