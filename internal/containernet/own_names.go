package containernet

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"
)

const (
	// ownNamesFile holds the storedOwnNames in the state directory.
	ownNamesFile   = "names.json"
	ownNamesFormat = 1
	// ownNameRetention is how long a name stays with its network after its last container has stopped.
	ownNameRetention = 30 * 24 * time.Hour
	// maxFormerNames bounds the names without a container. The oldest are dropped first.
	maxFormerNames = 4096
)

// ownNames holds the short names of the named networks, as NAME.NETWORK. They are not forwarded,
// so a machine called db in the LAN does not get the clients of a database that is stopped. Each
// value is the Unix time at which the name lost its last container, or 0. A map is never modified.
type ownNames map[string]int64

type storedOwnNames struct {
	Format int      `json:"format"`
	Names  ownNames `json:"names"`
	// Reservations is only for "net status". A restart of the daemon ends them.
	Reservations []claim `json:"reservations,omitempty"`
}

// generatedName matches the ID that an engine gives each container as its host name.
var generatedName = regexp.MustCompile(`^[0-9a-f]{12}$`)

// isChosenName reports whether a container's name, in lower case, is one by which other containers may know it.
func isChosenName(name string) bool {
	return name != "" && name != "localhost" && !generatedName.MatchString(name)
}

// isShortName reports whether a container's name, in lower case, is one that its network keeps from being forwarded.
func isShortName(name string) bool { return isChosenName(name) && !strings.Contains(name, ".") }

// update returns the names of x, and the recent ones of o.
func (o ownNames) update(x *aliasIndex, now time.Time) ownNames {
	next := ownNames{}
	for key := range x.named {
		if key.network != "" && isShortName(key.name) {
			next[key.name+"."+key.network] = 0
		}
	}
	var former []string
	for name, stopped := range o {
		stopped = cmp.Or(stopped, now.Unix())
		if _, running := next[name]; !running && now.Sub(time.Unix(stopped, 0)) < ownNameRetention {
			next[name], former = stopped, append(former, name)
		}
	}
	slices.SortFunc(former, func(a, b string) int { return cmp.Compare(next[b], next[a]) })
	for _, name := range former[min(len(former), maxFormerNames):] {
		delete(next, name)
	}
	return next
}

// isOwn reports whether NAME or NAME.NETWORK belongs to one of the networks.
func (x aliasIndex) isOwn(name string, networks []string) bool {
	short, suffix, dotted := strings.Cut(name, ".")
	return slices.ContainsFunc(networks, func(network string) bool {
		_, seen := x.own[short+"."+network]
		return network != "" && (!dotted || suffix == network) && (seen || x.owners.onNetwork(short, network))
	})
}

// privateDomains are the top-level domains that LANs commonly use.
var privateDomains = []string{"consul", "corp", "home", "internal", "intranet", "lan", "local", "localdomain", "private", "test"}

// mayBePublic reports whether a dotted name ends in a top-level domain, as db.shop and web.dev do.
func mayBePublic(name string) bool {
	domain := name[strings.LastIndexByte(name, '.')+1:]
	_, delegated := publicsuffix.PublicSuffix("example." + domain)
	return delegated || slices.Contains(privateDomains, domain)
}
