package row

// PackMutations combines consecutive mutations into ones of up to about bytesMax. It does not split a larger one.
func PackMutations(mutations [][]byte, bytesMax int) (packed [][]byte, _ error) {
	for len(mutations) > 0 {
		count := 1
		size := len(mutations[0])
		for count < len(mutations) && size+len(mutations[count]) <= bytesMax {
			size += len(mutations[count])
			count++
		}
		updates, err := Updates(mutations[:count]...)
		if err != nil {
			return nil, err
		}
		packed = append(packed, AppendMutation(nil, updates...))
		mutations = mutations[count:]
	}
	return packed, nil
}
