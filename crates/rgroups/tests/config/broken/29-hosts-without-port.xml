<config xmlns="urn:org:jgroups">
    <TCP bind_addr="loopback" bind_port="7800"/>
    <TCPPING initial_hosts="10.0.0.1[],10.0.0.2"/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_SOCK2/>
    <FD_ALL3 timeout="40s" interval="8s"/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <pbcast.NAKACK2 use_mcast_xmit="false" xmit_interval="500ms"/>
    <UNICAST3 xmit_interval="500ms"/>
    <pbcast.STABLE desired_avg_gossip="50s" max_bytes="4M"/>
    <pbcast.GMS join_timeout="1s"/>
    <MFC max_credits="4M" min_threshold="0.4"/>
    <UFC max_credits="4M" min_threshold="0.4"/>
    <FRAG2 frag_size="60K"/>
</config>
