#include "textflag.h"

// func distanceWide(a, b unsafe.Pointer, n int) float32
TEXT ·distanceWide(SB), NOSPLIT, $0-28
	MOVQ	a+0(FP), SI
	MOVQ	b+8(FP), DI
	MOVQ	n+16(FP), CX
	VXORPS	Y0, Y0, Y0
	VXORPS	Y1, Y1, Y1

sixteen:
	CMPQ	CX, $16
	JLT	eight
	VMOVUPS	(SI), Y2
	VMOVUPS	32(SI), Y3
	VSUBPS	(DI), Y2, Y2
	VSUBPS	32(DI), Y3, Y3
	VFMADD231PS	Y2, Y2, Y0
	VFMADD231PS	Y3, Y3, Y1
	ADDQ	$64, SI
	ADDQ	$64, DI
	SUBQ	$16, CX
	JMP	sixteen

eight:
	CMPQ	CX, $8
	JLT	sum
	VMOVUPS	(SI), Y2
	VSUBPS	(DI), Y2, Y2
	VFMADD231PS	Y2, Y2, Y0

sum:
	VADDPS	Y1, Y0, Y0
	VEXTRACTF128	$1, Y0, X1
	VADDPS	X1, X0, X0
	VHADDPS	X0, X0, X0
	VHADDPS	X0, X0, X0
	VZEROUPPER
	MOVSS	X0, ret+24(FP)
	RET

// func hasWide() bool
TEXT ·hasWide(SB), NOSPLIT, $0-1
	MOVB	$0, ret+0(FP)
	XORL	AX, AX
	CPUID
	CMPL	AX, $7
	JLT	no
	MOVL	$1, AX
	XORL	CX, CX
	CPUID
	ANDL	$0x18001000, CX // AVX, OSXSAVE, FMA
	CMPL	CX, $0x18001000
	JNE	no
	XORL	CX, CX
	XGETBV
	ANDL	$6, AX // the system keeps the wide registers
	CMPL	AX, $6
	JNE	no
	MOVL	$7, AX
	XORL	CX, CX
	CPUID
	TESTL	$0x20, BX // AVX2
	JEQ	no
	MOVB	$1, ret+0(FP)

no:
	RET
