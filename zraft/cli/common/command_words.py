"""Splits a line such as ``zraft once NAME CMD ARG...`` into the words of zraft and those of CMD."""

import shlex
from typing import Any

from zraft.cli.common.usage import Command, CommandLineError
from zraft.errors import ConfigError


class WrapperCommand(Command):
    """A command whose last argument is CMD, with or without ``--``. It takes no word out of CMD."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Pass all words from CMD on to CMD; raise `ConfigError` if some may be meant for zraft."""
        at = self._start_of_command(ctx, args)
        own = args[:at]
        command = args[at:]
        if command and "--" not in own and not ctx.resilient_parsing:
            if self.is_ambiguous(ctx, own, command):
                raise self._refusal(ctx, own, command)
            args = [*own, "--", *command]
        return super().parse_args(ctx, args)

    def is_ambiguous(self, ctx: Any, own: list[str], command: list[str]) -> bool:
        """Return whether the line is also valid if zraft takes its options and ``--`` out of `command`."""
        try:
            return self._left_over(ctx, command, is_interspersed=True) != command
        except CommandLineError:  # For example, zraft has no such option.
            return False

    def _start_of_command(self, ctx: Any, words: list[str]) -> int:
        """Return the position of CMD, or an earlier one after ``--``."""
        at = -1
        for each in self.params:
            if each.param_type_name == "argument":
                at += 1
                if "--" in words[:at]:
                    break
                at = len(words) - len(self._left_over(ctx, words[at:]))
        return at

    def _refusal(self, ctx: Any, own: list[str], command: list[str]) -> ConfigError:
        """Return the error that spells out both meanings of a line."""
        options: list[str] = []
        kept: list[str] = []
        rest = command
        while rest and options[-1:] != ["--"]:
            kept.append(rest[0])
            left = self._left_over(ctx, rest[1:])
            options += rest[1 : len(rest) - len(left)]
            rest = left
        doubted = options[0]
        if options[-1] != "--":
            options.append("--")
        return ConfigError(
            f"nothing was run: {doubted} may be meant for {command[0]} or for zraft; put -- before the command\n"
            f"  for {command[0]}: {ctx.command_path} {shlex.join([*own, '--', *command])}\n"
            f"  for zraft: {ctx.command_path} {shlex.join([*own, *options, *kept, *rest])}"
        )

    def _left_over(self, ctx: Any, words: list[str], *, is_interspersed: bool = False) -> list[str]:
        """Return the words without the options of zraft at their beginning, or with `is_interspersed` anywhere."""
        options = [each for each in self.params if each.param_type_name == "option"]
        parser = Command(self.name, params=options).make_parser(ctx)
        parser.allow_interspersed_args = is_interspersed
        return list(parser.parse_args([*words])[1])
