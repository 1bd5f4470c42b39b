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

// reversal is the shuffle that converts four big-endian floats.
DATA reversal<>+0(SB)/8, $0x0405060700010203
DATA reversal<>+8(SB)/8, $0x0c0d0e0f08090a0b
GLOBL reversal<>(SB), RODATA|NOPTR, $16

// func sumsWide(a, b unsafe.Pointer, n int, out *sums)
TEXT ·sumsWide(SB), NOSPLIT, $0-32
	MOVQ	a+0(FP), SI
	MOVQ	b+8(FP), DI
	MOVQ	n+16(FP), CX
	MOVQ	out+24(FP), AX
	VMOVDQU	reversal<>(SB), X7
	VXORPD	Y0, Y0, Y0 // product
	VXORPD	Y1, Y1, Y1 // squareA
	VXORPD	Y2, Y2, Y2 // squareB
	VXORPD	Y3, Y3, Y3 // apart

four:
	VMOVDQU	(SI), X4
	VMOVDQU	(DI), X5
	VPSHUFB	X7, X4, X4
	VPSHUFB	X7, X5, X5
	VCVTPS2PD	X4, Y4
	VCVTPS2PD	X5, Y5
	VSUBPD	Y5, Y4, Y6
	VFMADD231PD	Y5, Y4, Y0
	VFMADD231PD	Y4, Y4, Y1
	VFMADD231PD	Y5, Y5, Y2
	VFMADD231PD	Y6, Y6, Y3
	ADDQ	$16, SI
	ADDQ	$16, DI
	SUBQ	$4, CX
	JGT	four

	// Add up the four lanes of each sum.
	VHADDPD	Y1, Y0, Y0
	VHADDPD	Y3, Y2, Y2
	VEXTRACTF128	$1, Y0, X1
	VEXTRACTF128	$1, Y2, X3
	VADDPD	X1, X0, X0
	VADDPD	X3, X2, X2
	VMOVUPD	X0, (AX)
	VMOVUPD	X2, 16(AX)
	VZEROUPPER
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
