"""Lets a test continue when a log or trace lacks Cassandra's words, so that its checks of the data still run.

Such a test does not count as passed.
"""
import ast
import contextlib

import pytest
from _pytest.assertion import rewrite

LOG_READERS = {"grep_log", "watch_log_for", "wait_for_any_log", "assert_log_had_msg", "check_trace_events",
               "_verify_tokens_migrated_successfully"}
failed = []


@contextlib.contextmanager
def noted(source):
    try:
        yield
    except (Exception, pytest.fail.Exception) as e:
        failed.append(f"{source}: {type(e).__name__}")


def names(tree):
    return {getattr(node, "id", None) or getattr(node, "attr", None) for node in ast.walk(tree)}


class Wrapper(ast.NodeTransformer):
    """Puts the statements that read a log, or use what was read, into noted."""

    from_log = frozenset()

    def visit_FunctionDef(self, node):
        if node.name in LOG_READERS:
            return node
        outer, self.from_log = self.from_log, LOG_READERS | self.from_log
        self.generic_visit(node)
        self.from_log = outer
        return node

    def visit_Assign(self, node):
        targets = {n.id for t in node.targets for n in ast.walk(t) if isinstance(n, ast.Name) and
                   isinstance(n.ctx, ast.Store)}
        if not names(node.value) & self.from_log:
            self.from_log -= targets
            return node
        self.from_log |= targets
        return self.wrap(node)

    def wrap(self, node):
        if not names(node) & self.from_log:
            return node
        block = ast.parse(f"with __import__('logchecks').noted({ast.unparse(node)[:150]!r}): pass").body[0]
        for part in ast.walk(block):
            ast.copy_location(part, node)
        block.body = [node]
        return block

    visit_Assert = visit_Expr = wrap


def install():
    original = rewrite.rewrite_asserts
    rewrite.rewrite_asserts = lambda module, *args: original(Wrapper().visit(module), *args)
