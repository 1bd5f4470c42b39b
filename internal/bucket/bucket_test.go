package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, b Bucket, name string) (string, error) {
	r, err := b.Get(t.Context(), name)
	if err != nil {
		return "", err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	return string(data), err
}

func FuzzParseURL(f *testing.F) {
	for text, want := range map[string]string{
		"s3://b":                                 "s3://b",
		"s3://b/p/q/":                            "s3://b/p/q",
		"file:///a b/c/":                         "file:///a%20b/c",
		"s3://b/p?region=r&endpoint=http://h:1/": "s3://b/p?endpoint=http://h:1&region=r",
		"s3://key:SECRET/x@b/p":                  "must not contain credentials",
		"s3://b?endpoint=http://key:SECRET%40h":  "the endpoint must have the form",
		"s3://b?password=SECRET":                 `unknown or repeated parameter "password"`,
		"s3://b?endpoint=h":                      "the endpoint must have the form",
		"s3://b/p/../q":                          "the prefix must not",
		"s3://h:9000/b":                          "use s3://",
		"s3:///p":                                "use s3://",
		"file://relative/dir":                    "use s3://",
		"/dir":                                   "use s3://",
	} {
		f.Add(text)
		u, err := ParseURL(text)
		if (err == nil && u.String() != want) ||
			(err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET"))) {
			f.Errorf("%s: got %s, %v; want %s", text, u, err, want)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := ParseURL(text); err == nil {
			if again, err := ParseURL(u.String()); again != u && !strings.Contains(u.String(), "@") {
				t.Errorf("%q: got %#v, and from its text %#v, %v", text, u, again, err)
			}
		}
	})
}

func TestCheckedDetectsAnyChange(t *testing.T) {
	raw, ctx := NewDir(vfstest.NewMem(), "/"), t.Context()
	var counters Counters
	b := Checked(Counted(raw, &counters))
	must(t, b.Put(ctx, "a", strings.NewReader("content")))
	stored, err := read(t, raw, "a")
	if want := "content?\x1a\v\xde\xbc\xda\x18\xb1"; err != nil || stored != want {
		t.Fatalf("stored %q, %v; want %q", stored, err, want)
	}
	r, err := b.Get(ctx, "a")
	must(t, err)
	must(t, iotest.TestReader(r, []byte("content")))
	if got := [3]int64{counters.Requests.Load(), counters.BytesUp.Load(), counters.BytesDown.Load()}; got !=
		[3]int64{2, 15, 15} {
		t.Errorf("counted requests, bytes up and bytes down: %v", got)
	}
	changes := [][2]string{{"renamed", stored}, {"a", stored + "x"}}
	for i := range len(stored) {
		flipped := []byte(stored)
		flipped[i] ^= 1
		changes = append(changes, [2]string{"a", stored[:i]}, [2]string{"a", string(flipped)})
	}
	for _, c := range changes {
		must(t, raw.Delete(ctx, c[0]))
		must(t, raw.Put(ctx, c[0], strings.NewReader(c[1])))
		if _, err := read(t, b, c[0]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%q: got %v, want ErrCorrupt", c, err)
		}
	}
}

func TestEncryption(t *testing.T) {
	var keys [3]Keys
	var private, public [3]string
	for i := range keys {
		var err error
		private[i], public[i], err = GenerateKey()
		must(t, err)
		keys[i], err = ParseKeys("# comment\n" + private[i] + "\n")
		must(t, err)
	}
	plain := bytes.Repeat([]byte("row "), 50000)
	encrypt := func(public ...string) []byte {
		recipients, err := ParseRecipients(public)
		must(t, err)
		var out bytes.Buffer
		w, err := recipients.Encrypt(&out)
		must(t, err)
		_, err = w.Write(plain)
		must(t, errors.Join(err, w.Close()))
		return out.Bytes()
	}
	secret, broken := encrypt(public[0], public[1]), errors.New("broken download")
	if bytes.Contains(secret, []byte("row row")) {
		t.Fatal("the ciphertext contains the data")
	}
	for name, c := range map[string]struct {
		keys Keys
		data []byte
		end  error
		want error
	}{
		"plain":            {Keys{}, encrypt(), io.EOF, nil},
		"plain with a key": {keys[0], encrypt(), io.EOF, nil},
		"second key":       {keys[1], secret, io.EOF, nil},
		"no key":           {Keys{}, secret, io.EOF, ErrNoKey},
		"wrong key":        {keys[2], secret, io.EOF, ErrWrongKey},
		"short header":     {keys[0], secret[:50], io.EOF, ErrCorrupt},
		"truncated":        {keys[0], secret[:len(secret)-1], io.EOF, ErrCorrupt},
		"broken at once":   {keys[0], nil, broken, broken},
		"broken later":     {keys[0], secret[:100000], broken, broken},
		"broken at last":   {keys[0], secret, broken, broken},
	} {
		var got []byte
		r, err := c.keys.Decrypt(io.MultiReader(bytes.NewReader(c.data), iotest.ErrReader(c.end)))
		if err == nil {
			got, err = io.ReadAll(r)
		}
		if !errors.Is(err, c.want) || (err == nil && !bytes.Equal(got, plain)) {
			t.Errorf("%s: got %d bytes and error %v, want %v", name, len(got), err, c.want)
		}
	}
	_, asPublic := ParseRecipients(private[:1])
	_, mistyped := ParseKeys(private[0] + "X")
	for _, err := range []error{asPublic, mistyped} {
		if err == nil || strings.Contains(err.Error(), private[0][20:40]) {
			t.Errorf("got %v, want an error without the key", err)
		}
	}
}

// TestDirSurvivesPowerFailure cuts the power before each file operation of a Put and a Delete, and after them.
func TestDirSurvivesPowerFailure(t *testing.T) {
	disk := vfstest.NewMem()
	random := rand.New(rand.NewPCG(1, 2))
	content := strings.Repeat("x", 5000)
	check := func(allowed ...error) {
		for range 10 {
			got, err := read(t, NewDir(disk.Crash(random), "/"), "a/b/c")
			if !slices.ContainsFunc(allowed, func(want error) bool { return errors.Is(err, want) }) ||
				(err == nil && got != content) {
				t.Fatalf("read %d bytes with error %v, want one of %v", len(got), err, allowed)
			}
		}
	}
	b := NewDir(vfstest.NewTraced(disk, io.Discard, func(vfstest.Op) { check(nil, ErrNotFound) }), "/")
	must(t, b.Put(t.Context(), "a/b/c", strings.NewReader(content)))
	check(nil)
	must(t, b.Delete(t.Context(), "a/b/c"))
	check(ErrNotFound)
}

func TestDirErrors(t *testing.T) {
	disk, ctx := vfstest.NewMem(), t.Context()
	unmounted := NewDir(disk, "/mnt/backups")
	_, getErr := unmounted.Get(ctx, "a")
	_, dirsErr := unmounted.Dirs(ctx, "")
	for i, err := range []error{unmounted.Put(ctx, "a", strings.NewReader("")), getErr, dirsErr,
		unmounted.List(ctx, "", "", nil), unmounted.Delete(ctx, "a")} {
		if !errors.Is(err, ErrNoBucket) || !strings.Contains(err.Error(), "mounted") {
			t.Errorf("call %d without the directory: got %v", i, err)
		}
	}
	for cause, want := range map[error]error{syscall.EDQUOT: ErrFull, syscall.EROFS: ErrDenied} {
		faulty := vfstest.NewFaulty(disk, func(op vfstest.Op) (f vfstest.Fault) {
			if op.Kind == vfstest.OpWrite {
				f.Err = cause
			}
			return f
		})
		if err := NewDir(faulty, "/").Put(ctx, "a", strings.NewReader("x")); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	if left, err := disk.List("/" + tempDir); err != nil || len(left) > 0 {
		t.Errorf("failed puts have left %q, %v", left, err)
	}
	must(t, vfs.WriteFile(disk, "/outside", nil))
	if _, err := NewDir(disk, "/"+tempDir).Get(ctx, "../outside"); err == nil {
		t.Error("a name has led out of the directory")
	}
}

func TestDirRemovesStaleFiles(t *testing.T) {
	root := t.TempDir()
	temp := filepath.Join(root, tempDir)
	must(t, os.Mkdir(temp, 0o700))
	active, stale := strings.Repeat("A", 26), strings.Repeat("B", 26)
	for name, age := range map[string]time.Duration{active: tempIdleMax / 2, stale: 2 * tempIdleMax,
		"foreign": 2 * tempIdleMax} {
		must(t, os.WriteFile(filepath.Join(temp, name), nil, 0o600))
		must(t, os.Chtimes(filepath.Join(temp, name), time.Time{}, time.Now().Add(-age)))
	}
	must(t, NewDir(vfs.NewReal(), root).Put(t.Context(), "a/b", strings.NewReader("x")))
	if left, err := vfs.NewReal().List(temp); err != nil || !slices.Equal(left, []string{active, "foreign"}) {
		t.Errorf("temporary files: got %q, %v; want only the stale one removed", left, err)
	}
	for _, name := range []string{"a", "a/b"} {
		if info, err := os.Stat(filepath.Join(root, name)); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is not private: %v, %v", name, info, err)
		}
	}
}

// Whoever can write to the directory plants links to a node's data, and special files.
func TestDirIsConfined(t *testing.T) {
	root := t.TempDir()
	data := t.TempDir()
	ctx := t.Context()
	live := strings.Repeat("A", 26)
	must(t, os.WriteFile(filepath.Join(data, live), []byte("rows"), 0o600))
	must(t, os.Chtimes(filepath.Join(data, live), time.Time{}, time.Now().Add(-2*tempIdleMax)))
	b := NewDir(vfs.NewReal(), root)
	must(t, b.Put(ctx, "d/object", strings.NewReader("x")))
	for name, target := range map[string]string{"dir": data, "d/file": filepath.Join(data, live), "d/loop": ".",
		"d/zero": "/dev/zero", "up": "../" + filepath.Base(data)} {
		must(t, os.Symlink(target, filepath.Join(root, name)))
	}
	must(t, syscall.Mkfifo(filepath.Join(root, "d/pipe"), 0o600))

	var names []string
	must(t, b.List(ctx, "", "", func(o Object) error {
		names = append(names, o.Name)
		return nil
	}))
	if !slices.Equal(names, []string{"d/object"}) {
		t.Fatalf("the listing has %q", names)
	}
	for _, name := range []string{"dir/" + live, "up/" + live, "d/file", "d/zero", "d/pipe", "d/pipe/x/y", "d"} {
		if r, err := b.Get(ctx, name); err == nil {
			t.Errorf("%s can be read: %v", name, r.Close())
		}
		_ = b.List(ctx, name+"/", "", func(Object) error { return nil })
		_ = b.Put(ctx, name+"/new", strings.NewReader("x"))
		_ = b.Put(ctx, name+"2", strings.NewReader("x"))
		_ = b.Delete(ctx, name)
	}
	must(t, os.Remove(filepath.Join(root, tempDir)))
	must(t, os.Symlink(data, filepath.Join(root, tempDir)))
	if err := b.Put(ctx, "new", strings.NewReader("x")); err == nil || !strings.Contains(err.Error(), "remove it") {
		t.Errorf("with a link in place of %s: %v", tempDir, err)
	}
	if left, err := vfs.NewReal().List(data); err != nil || !slices.Equal(left, []string{live}) {
		t.Errorf("the directory outside has %q, %v", left, err)
	}
}

// A broken connection often reports an error that wraps io.EOF. That says nothing about the object.
func TestBrokenDownloadIsNotCorruption(t *testing.T) {
	broken := io.MultiReader(strings.NewReader("some content"), iotest.ErrReader(fmt.Errorf("get: %w", io.EOF)))
	r, err := Checked(fixedReader{r: broken}).Get(t.Context(), "a")
	must(t, err)
	if _, err := io.ReadAll(r); err == nil || errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

type fixedReader struct {
	Bucket
	r io.Reader
}

func (f fixedReader) Get(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(f.r), nil
}
