"""Retries requests that an external server has refused temporarily."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from api.errors import Upstream
from base.backoff import backoff_delay
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.responses import RegistryError

log = logging.getLogger(__name__)
_RETRY_DELAY_MAX_S = 30
_WAIT_MAX_S = 120
"""A registry that asks for a longer wait has refused: its limits last for hours."""
_TRANSIENT = (408, 429, 500, 502, 503, 504)


async def retry_transient[T](
    work: Callable[[], Awaitable[T]], config: RegistryConfig, answered: Callable[[], bool]
) -> T:
    """Run `work` until success, a lasting failure, or the last attempt. `answered`: whether the server ever did."""
    attempt = 1
    throttled_s = 0.0
    while True:
        try:
            return await work()
        except RegistryError as error:
            if error.status not in _TRANSIENT or attempt == config.attempts or error.wait_s > _WAIT_MAX_S:
                raise
            asked_s = error.wait_s
            if error.status == 429:
                throttled_s += max(asked_s, backoff_delay(attempt, config.retry_delay_s, _RETRY_DELAY_MAX_S))
                if throttled_s > config.throttled_s:
                    raise
            log.info("registry request failed, retrying status=%d attempt=%d", error.status, attempt)
        except Upstream:
            # A registry without any response is not asked five times: the next endpoint may be quicker.
            if attempt == config.attempts or not answered():
                raise
            asked_s = 0
        await asyncio.sleep(max(asked_s, backoff_delay(attempt, config.retry_delay_s, _RETRY_DELAY_MAX_S)))
        attempt += 1
