# Build this in a release folder: docker build -t synod .
FROM debian:bookworm-slim
RUN --mount=type=bind,target=/mnt sh /mnt/install.sh 10001
USER 10001:10001
ENV MALLOC_ARENA_MAX=2
VOLUME /var/lib/synod
WORKDIR /var/lib/synod
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=30s --timeout=20s --start-period=120s CMD ["synod", "node", "probe", "config.json"]
ENTRYPOINT ["synod"]
CMD ["start", "config.json"]
