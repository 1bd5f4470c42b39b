package auth

import (
	"context"
	"encoding/base32"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

// InitialSuperuser is the name of the superuser that is created in a cluster without roles.
const InitialSuperuser = report.InitialSuperuser

// The files of the initial superuser, in SuperuserOptions.Dir. They need no further protection, since anyone who can
// write to that directory already controls the node.
const (
	PasswordFile = report.FirstPasswordFile
	// An operator who has lost the password creates resetFile to request a new one.
	resetFile = "reset-superuser"
)

const (
	firstPasswordBytes = 15               // random bytes in a generated password
	firstPause         = 10 * time.Second // delay between attempts
)

// Committer commits changes of the cluster's metadata.
type Committer interface {
	Commit(context.Context, meta.Change) (*meta.State, error)
}

// SuperuserOptions holds the dependencies of EnsureSuperuser and EnsurePagingKey.
type SuperuserOptions struct {
	Metadata Committer // its Commit must time out by itself
	FS       vfs.FS
	Dir      string
	Log      *slog.Logger
}

// EnsureSuperuser creates a superuser if the cluster has no roles, with the password in PasswordFile or else a random
// one. It resets the password if resetFile exists. A quorum of voters may not be available for a long time, so it
// retries until it succeeds or ctx is done.
func (g *Guard) EnsureSuperuser(ctx context.Context, f SuperuserOptions) {
	retry(ctx, func() error { return g.tryEnsureSuperuser(ctx, f) }, func(err error) {
		f.Log.Error("cannot create initial superuser, retrying; logins fail until it exists", "error", err)
	})
}

// EnsurePagingKey creates the cluster's key for paging states if there is none. It retries like EnsureSuperuser.
func (g *Guard) EnsurePagingKey(ctx context.Context, f SuperuserOptions) {
	retry(ctx, func() error {
		if g.opts.States.State().PagingKey != (meta.PagingKey{}) {
			return nil
		}
		var change meta.InitPagingKey
		g.opts.Rand(change.Key[:])
		_, err := f.Metadata.Commit(ctx, change)
		return err
	}, func(err error) {
		f.Log.Warn("cannot create the key for paging states, retrying", "error", err)
	})
}

// retry calls try until it succeeds or ctx is done. It reports each error that differs from the previous one.
func retry(ctx context.Context, try func() error, report func(error)) {
	reported := ""
	for {
		err := try()
		if err == nil || ctx.Err() != nil {
			return
		}
		if text := err.Error(); text != reported {
			reported = text
			report(err)
		}
		if !pause.For(ctx, firstPause) {
			return
		}
	}
}

// tryEnsureSuperuser makes one attempt. The password is written to disk before it is committed, and later attempts
// reuse it, because a commit that returned an error may still have taken effect. If several nodes race, one wins and
// the others delete their password files. The winner keeps its file until it sees that an operator has changed the
// password.
func (g *Guard) tryEnsureSuperuser(ctx context.Context, f SuperuserOptions) error {
	info, err := f.FS.Stat(f.Dir + "/" + resetFile)
	reset := err == nil && !info.IsDir

	file := f.Dir + "/" + PasswordFile
	state := g.opts.States.State()
	b, err := vfs.ReadFile(f.FS, file, 1<<10)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	password := strings.TrimSpace(string(b))

	if reset || len(state.Roles.Sorted()) == 0 {
		if reset || password == "" {
			chance := make([]byte, firstPasswordBytes)
			g.opts.Rand(chance)
			// Use only letters and digits, because cqlsh mistakes a password that starts with a hyphen for a flag.
			password = base32.StdEncoding.EncodeToString(chance)
			if err := vfs.WriteFile(f.FS, file, []byte(password+"\n")); err != nil {
				return err
			}
		}
		if state, err = g.commitSuperuser(ctx, f, state, password, reset); err != nil {
			return err
		}
	}

	if password == "" {
		return nil
	}
	if role := state.Roles.Find(InitialSuperuser); role == nil || !g.verify(role.Hash, password) {
		return f.FS.Remove(file)
	}

	f.Log.Info("created initial superuser; change the password and delete the file",
		"role", InitialSuperuser, "password_file", file)
	if reset {
		return f.FS.Remove(f.Dir + "/" + resetFile)
	}
	return nil
}

func (g *Guard) commitSuperuser(
	ctx context.Context, f SuperuserOptions, state *meta.State, password string, reset bool,
) (*meta.State, error) {
	hash, err := g.Hash(netip.Addr{}, password)
	if err != nil {
		return nil, err
	}
	yes := true
	var change meta.Change = meta.CreateRole{
		Name:      InitialSuperuser,
		IfNone:    !reset,
		Superuser: yes,
		Login:     yes,
		Hash:      hash,
	}
	if state.Roles.Find(InitialSuperuser) != nil {
		change = meta.AlterRole{Name: InitialSuperuser, Superuser: &yes, Login: &yes, Hash: &hash}
	}
	return f.Metadata.Commit(ctx, change)
}
