package awsapi

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus/internal/bucket"
)

const fakePartBytes = 40 << 10

// fakeS3 serves the part of the S3 API that Bucket uses, for one bucket. Its pages have two entries.
type fakeS3 struct {
	// intercept, if set, sees each request first, and reports whether it has responded.
	intercept func(w http.ResponseWriter, r *http.Request) bool

	mu      sync.Mutex
	objects map[string][]byte
	uploads map[string]map[int][]byte
	created int
	classes map[string]storageClass // of the objects that are not in STANDARD
}

// storageClass is the storage class of an object.
type storageClass struct {
	name       string
	isArchived bool // it cannot be read
	isRead     bool
	ageDays    int
}

// setEnvironment replaces the developer's AWS settings, so that a test cannot reach a real account.
func setEnvironment(t *testing.T, env ...string) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for _, v := range append(env, "AWS_CONFIG_FILE="+os.DevNull, "AWS_SHARED_CREDENTIALS_FILE="+os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true") {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv(name, value)
	}
}

func openAt(t *testing.T, text string, stall time.Duration, partBytes int) *Bucket {
	t.Helper()
	u, err := bucket.ParseURL(text)
	if err != nil {
		t.Fatal(err)
	}
	b, err := openBucket(t.Context(), u, bucketLimits{stall: stall, backoff: time.Millisecond, partBytesMin: partBytes})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// open starts the server, and returns a Bucket for it.
func (f *fakeS3) open(t *testing.T, stall time.Duration) *Bucket {
	f.objects, f.uploads = map[string][]byte{"other/object": nil}, map[string]map[int][]byte{}
	f.classes = map[string]storageClass{}
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	setEnvironment(t, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret")
	return openAt(t, "s3://b/prefix?endpoint="+server.URL, stall, fakePartBytes)
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

func (f *fakeS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a short body fails the checksum
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.intercept != nil && f.intercept(w, r) {
		return
	}
	key, query := strings.TrimPrefix(r.URL.Path, "/b/"), r.URL.Query()
	data, exists := f.objects[key]
	id, class := query.Get("uploadId"), f.classes[key]
	switch {
	// Google Cloud Storage changes this header before it checks the signature.
	case strings.Contains(r.Header.Get("Authorization"), "accept-encoding"):
		refuse(w, http.StatusForbidden, "SignatureDoesNotMatch")
	case r.Method == http.MethodPut && (r.Header.Get("X-Amz-Checksum-Crc32") != *checksum(body) ||
		r.Header.Get("X-Amz-Content-Sha256") != "UNSIGNED-PAYLOAD"):
		refuse(w, http.StatusBadRequest, "InvalidDigest")
	case query.Has("list-type"):
		f.list(w, query.Get("prefix"), max(query.Get("start-after"), query.Get("continuation-token")),
			query.Has("delimiter"))
	case query.Has("uploads"):
		f.created++
		f.uploads[strconv.Itoa(f.created)] = map[int][]byte{}
		fmt.Fprintf(w, "<R><UploadId>%d</UploadId></R>", f.created)
	case query.Has("partNumber"):
		number, _ := strconv.Atoi(query.Get("partNumber"))
		f.uploads[id][number] = body
	case r.Method == http.MethodDelete && id != "":
		delete(f.uploads, id)
	case r.Method == http.MethodDelete:
		delete(f.objects, key)
	case (r.Method == http.MethodGet || r.Method == http.MethodHead) && !exists:
		refuse(w, http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodHead:
		w.Header().Set("X-Amz-Storage-Class", class.name)
		if class.name == "INTELLIGENT_TIERING" && class.isArchived {
			w.Header().Set("X-Amz-Archive-Status", "ARCHIVE_ACCESS")
		}
	case r.Method == http.MethodGet && class.isArchived:
		refuse(w, http.StatusForbidden, "InvalidObjectState")
	case r.Method == http.MethodGet:
		if class.name != "" {
			class.isRead = true
			f.classes[key] = class
		}
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, crc32.ChecksumIEEE(data)))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	case exists && r.Header.Get("If-None-Match") == "*":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case id != "" && !hasEqualParts(f.uploads[id]):
		refuse(w, http.StatusBadRequest, "InvalidPart")
	case id != "":
		delete(f.classes, key)
		f.objects[key] = nil
		for i := range bytes.Count(body, []byte("<PartNumber>")) {
			f.objects[key] = append(f.objects[key], f.uploads[id][i+1]...)
		}
		delete(f.uploads, id)
		fmt.Fprint(w, "<R></R>")
	default:
		delete(f.classes, key)
		f.objects[key] = body
	}
}

// hasEqualParts reports whether all parts but the last have the same size, as Cloudflare R2 requires.
func hasEqualParts(parts map[int][]byte) bool {
	for number := 2; number < len(parts); number++ {
		if len(parts[number]) != len(parts[1]) {
			return false
		}
	}
	return true
}

func (f *fakeS3) list(w io.Writer, prefix, after string, dirs bool) {
	fmt.Fprint(w, "<R>")
	defer fmt.Fprint(w, "</R>")
	fmt.Fprint(w, "<Name>b</Name>")
	count := 0
	for _, key := range slices.Sorted(maps.Keys(f.objects)) {
		rest, below := strings.CutPrefix(key, prefix)
		if !below || key <= after {
			continue
		}
		if count++; count > 2 {
			fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", after)
			return
		}
		if dir, _, deeper := strings.Cut(rest, "/"); dirs && deeper {
			fmt.Fprintf(w, "<CommonPrefixes><Prefix>%s/</Prefix></CommonPrefixes>", prefix+dir)
			after = prefix + dir + "/~"
		} else {
			class := f.classes[key]
			fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><StorageClass>%s</StorageClass>"+
				"<LastModified>%s</LastModified></Contents>", key, len(f.objects[key]), cmp.Or(class.name, "STANDARD"),
				time.Now().AddDate(0, 0, -class.ageDays).UTC().Format(time.RFC3339))
			after = key
		}
	}
}
