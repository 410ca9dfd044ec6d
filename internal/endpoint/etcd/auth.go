package etcd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/meshkv/meshkv/client"
)

// An authService implements the read-only part of etcd's Auth API. Each client of a
// secured cluster appears as an etcd user, with a role of the same name. The user's
// password is the client's access token. Permissions are managed with 'meshkv token'.
type authService struct {
	*Server
}

func (s *Server) secured() bool { return s.opts.ClusterID != "" }

// AuthStatus implements etcdserverpb.AuthServer.
func (s *authService) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Header: s.latest(0), Enabled: s.secured(), AuthRevision: 1}, nil
}

// AuthEnable implements etcdserverpb.AuthServer.
func (s *authService) AuthEnable(context.Context, *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	if !s.secured() {
		return nil, errNotSecured
	}
	return &pb.AuthEnableResponse{Header: s.latest(0)}, nil
}

// Authenticate implements etcdserverpb.AuthServer. It returns the access token itself
// as the etcd auth token.
func (s *authService) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if !s.secured() {
		return nil, rpctypes.ErrGRPCAuthNotEnabled
	}
	visit := s.connInfoOf(ctx).Visit
	visit.Token = r.Password
	err := (&store{s.Server, s.opts.API.For(visit)}).requireAnyPermission(ctx)
	if r.Password == "" || errors.Is(err, client.ErrDenied) {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	if err != nil {
		return nil, grpcError(err)
	}
	s.refreshTerm(ctx)
	return &pb.AuthenticateResponse{Header: s.latest(0), Token: r.Password}, nil
}

// requireAnyPermission returns an error if the caller has no permissions at all.
func (st *store) requireAnyPermission(ctx context.Context) error {
	_, err := st.api.Call(ctx, &client.Call{Op: client.OpMembers})
	return err
}

// clients returns the cluster's clients, if the caller may list them.
func (s *authService) clients(ctx context.Context) ([]client.Access, error) {
	if !s.secured() {
		return nil, nil
	}
	r, err := s.store(ctx).api.Call(ctx, &client.Call{Op: client.OpClients})
	all, _ := r.Document.([]client.Access)
	return all, grpcError(err)
}

func (s *authService) names(ctx context.Context) (names []string, err error) {
	all, err := s.clients(ctx)
	for i := range all {
		names = append(names, all[i].Name)
	}
	slices.Sort(names)
	return names, err
}

// UserList implements etcdserverpb.AuthServer.
func (s *authService) UserList(ctx context.Context, _ *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	names, err := s.names(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserListResponse{Header: s.latest(0), Users: names}, nil
}

// RoleList implements etcdserverpb.AuthServer.
func (s *authService) RoleList(ctx context.Context, _ *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	names, err := s.names(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleListResponse{Header: s.latest(0), Roles: names}, nil
}

// UserGet implements etcdserverpb.AuthServer.
func (s *authService) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	names, err := s.names(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(names, r.Name) {
		return nil, rpctypes.ErrGRPCUserNotFound
	}
	return &pb.AuthUserGetResponse{Header: s.latest(0), Roles: []string{r.Name}}, nil
}

// RoleGet implements etcdserverpb.AuthServer.
func (s *authService) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	all, err := s.clients(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(a client.Access) bool { return a.Name == r.Role })
	if i < 0 {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	out := &pb.AuthRoleGetResponse{Header: s.latest(0)}
	for _, grants := range [...]struct {
		on []string
		as authpb.Permission_Type
	}{{all[i].Read, authpb.READ}, {all[i].Write, authpb.WRITE}} {
		for _, on := range grants.on {
			if prefix, ok := grantPrefix(on, s.opts.Keyspace); ok {
				out.Perm = append(out.Perm, &authpb.Permission{PermType: grants.as, Key: []byte(cmp.Or(prefix, "\x00")), RangeEnd: []byte(client.PrefixEnd(prefix))})
			}
		}
	}
	return out, nil
}

// grantPrefix returns the key prefix that a permission covers in keyspace, and reports
// whether the permission applies to that keyspace at all. on is the permission's
// target: "KEYSPACE", "KEYSPACE/PREFIX", or "NAME*" for all keyspaces whose names start
// with NAME.
func grantPrefix(on, keyspace string) (prefix string, ok bool) {
	if beginning, many := strings.CutSuffix(on, "*"); many && !strings.Contains(on, "/") {
		return "", strings.HasPrefix(keyspace, beginning)
	}
	name, prefix, _ := strings.Cut(on, "/")
	return prefix, name == keyspace
}
