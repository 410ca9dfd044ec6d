package api

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
)

func TestServiceGrantsWaitForEveryMember(t *testing.T) {
	for _, c := range []struct {
		level  int
		change client.AccessChange
		want   error
	}{
		{servicesProtocol - 1, client.AccessChange{Read: []string{"*"}, Write: []string{"apps/Web/"}}, nil},
		{servicesProtocol - 1, client.AccessChange{Read: []string{"_services"}}, client.ErrBadRequest},
		{servicesProtocol - 1, client.AccessChange{Write: []string{"apps", "_services/web/"}}, client.ErrBadRequest},
		{servicesProtocol, client.AccessChange{Read: []string{"_services"}, Write: []string{"_services/web/"}}, nil},
		{servicesProtocol, client.AccessChange{Write: []string{"_services/Web/"}}, client.ErrBadRequest},
	} {
		s := &service{opts: Options{ProtocolVersion: func() int { return c.level }}}
		if err := s.checkServiceGrants(&c.change); !errors.Is(err, c.want) {
			t.Errorf("level %d, read %q, write %q: got %v, want %v", c.level, c.change.Read, c.change.Write, err, c.want)
		}
	}
}
