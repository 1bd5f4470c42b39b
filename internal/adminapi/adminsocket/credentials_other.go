//go:build !linux && !darwin

package adminsocket

import "errors"

func credentials(int) (uid uint32, groups []uint32, err error) { return 0, nil, errors.ErrUnsupported }
