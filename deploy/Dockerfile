# Build this in a release folder: docker build -t synod .
FROM debian:bookworm-slim
# Node 26 needs libatomic. A base image that has it builds without a network.
RUN dpkg -s libatomic1 >/dev/null 2>&1 || { apt-get update && apt-get install -y libatomic1 && rm -rf /var/lib/apt/lists/*; }
RUN --mount=type=bind,target=/mnt sh /mnt/install.sh 10001
USER 10001:10001
ENV MALLOC_ARENA_MAX=2
VOLUME /var/lib/synod
WORKDIR /var/lib/synod
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=30s --timeout=20s --start-period=120s CMD ["synod", "node", "probe", "config.json"]
ENTRYPOINT ["synod"]
CMD ["start", "config.json"]
