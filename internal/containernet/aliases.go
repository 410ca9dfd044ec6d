package containernet

import (
	"net/netip"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// probeName is a name that every resolver answers with its host's gateway, even without
// an agent. It shows whether a container's queries reach the resolver.
const probeName = "meshkv-net-probe"

// An aliasIndex finds containers by the names that the service catalog does not index.
// All its names are in lower case.
type aliasIndex struct {
	named    map[string][]client.ServiceInstance // by ALIAS, and by ALIAS.PROJECT.meshkv
	services map[string]bool                     // names of services, including containers
	projects map[netip.Addr]string               // by the address of a container
}

func qualifiedName(alias, project string) string { return alias + "." + project + "." + NetworkName }

func newAliasIndex(instances []client.ServiceInstance) aliasIndex {
	x := aliasIndex{map[string][]client.ServiceInstance{}, map[string]bool{}, map[netip.Addr]string{}}
	for _, i := range instances {
		x.services[strings.ToLower(i.Service.Name)] = true
		addr, err := netip.ParseAddr(i.Service.Address)
		if err != nil || !strings.HasPrefix(i.Service.ID, containerIDPrefix) {
			continue
		}
		project := strings.ToLower(i.Service.Meta[projectKey])
		x.projects[addr] = project
		for alias := range strings.FieldsSeq(strings.ToLower(i.Service.Meta[aliasesKey])) {
			if alias == "localhost" { // a popular host name, which must keep its meaning
				continue
			}
			x.named[alias] = append(x.named[alias], i)
			if name := qualifiedName(alias, project); project != "" {
				x.named[name] = append(x.named[name], i)
			}
		}
	}
	return x
}

// lookup returns the containers that a name means to the container at from: those of its
// own project, or else all with that alias. It returns none of the latter if a container
// or service has the name itself, so that a new project cannot divert its clients.
func (x aliasIndex) lookup(name string, from netip.Addr) []client.ServiceInstance {
	if own := x.named[qualifiedName(name, x.projects[from])]; len(own) > 0 {
		return own
	}
	if x.services[name] && !strings.Contains(name, ".") { // a service with a dot has no short name
		return nil
	}
	return x.named[name]
}
